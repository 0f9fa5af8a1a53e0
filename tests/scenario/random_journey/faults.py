"""The faults of a random journey, and the journal write that triggers one."""

import errno
import json
import os
from dataclasses import dataclass

from orchestrator.engine.plan import Plan
from tests.fakes.crash import Crash, Life

KILL, POWER, NETWORK, HOST_DISK, LOCAL_DISK = "kill -9", "power loss", "network loss", "full disk", "full local disk"
KINDS = (KILL, POWER, NETWORK, HOST_DISK, LOCAL_DISK)


@dataclass(frozen=True)
class Fault:
    """What goes wrong during one command."""

    kind: str
    record: str  # the kind of journal record that triggers it
    position: float  # from 0 to 1: which of the plan's steps that record belongs to
    written: float  # how much of the record reaches the disk, if the fault is on the operator's machine
    host: str
    prefers_step_host: bool  # if the step works on a host, the fault hits that one instead
    delay_s: float  # from the record to a host's fault, which can so hit a command that is running there
    duration_s: float | None  # None: until the command has exited

    @classmethod
    def pick(cls, rng, site):
        return cls(
            kind=rng.choice(KINDS),
            record=rng.choices(("plan", "started", "finished", "ended"), (1, 20, 10, 1))[0],
            position=rng.random(),
            written=rng.choice((0.0, 0.5, 1.0)),
            host=rng.choice(sorted(site.machines)),
            prefers_step_host=rng.random() < 0.7,
            delay_s=rng.choice((0.0, 0.0, 1.5, 4.0, 12.0)),
            duration_s=rng.choice((10.0, 45.0, None, None)),
        )


class FaultyLife(Life):
    """A process that meets a fault. `log` gets a line when the fault begins."""

    def __init__(self, site, fault, log):
        super().__init__()
        self._site, self._fault, self._log = site, fault, log
        self._step = self._repair = self._triggered_at = None
        self._exited = False
        self.has_struck = False
        self.run = ""  # the ID of its first run

    def write(self, fd, line):
        with self._lock:
            self.check()
            triggers = self._triggered_at is None and self._is_trigger(json.loads(line))
            if triggers:
                self._triggered_at = self._site.wall()
            if self._triggered_at is not None and self._fault.kind in (KILL, LOCAL_DISK):
                self._fail_write(fd, line)
            super().write(fd, line)
        if triggers:
            self._site.after(self._fault.delay_s, self._strike_host)
            self._site.catch_up()

    def end_fault(self):
        """Repair the host, and call off a fault that has not begun."""
        self._exited = True
        repair, self._repair = self._repair, None
        if repair:
            repair()

    def _is_trigger(self, record):
        if self._step is None:
            self.run = record["run"]
            steps = list(Plan.from_json(record["plan"]).steps())
            self._step = steps[int(self._fault.position * len(steps))]
        if self._fault.record in ("plan", "ended"):
            return record["kind"] == self._fault.record
        # A step that turns out not to be needed is finished without being started.
        return record.get("step") == self._step.id and record["kind"] in (self._fault.record, "finished")

    def _fail_write(self, fd, line):
        fault = self._fault
        if self.has_struck and fault.duration_s is not None:  # a short lack of space fails only one write
            return
        if not self.has_struck:
            self._announce(f"with {fault.written:.0%} written")
        os.write(fd, line[: int(len(line) * fault.written)])
        if fault.kind == KILL:
            self.dead = True
            raise Crash
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _strike_host(self):
        site, fault = self._site, self._fault
        step_has_host = self._step.node in site.machines | site.spares
        machine = site.host(self._step.node if fault.prefers_step_host and step_has_host else fault.host)
        if self._exited or not machine.on:
            return
        strike, self._repair = {
            POWER: (machine.power_off, machine.power_on),
            NETWORK: (machine.disconnect, machine.reconnect),
            HOST_DISK: (machine.fill_disk, machine.free_disk),
        }[fault.kind]
        duration = f"for {fault.duration_s} s" if fault.duration_s else "until the command exits"
        self._announce(f"{fault.delay_s} s later, on {machine.name}, {duration}")
        strike()
        if fault.duration_s:
            site.after(fault.duration_s, self.end_fault)

    def _announce(self, details):
        self.has_struck = True
        step = "" if self._fault.record in ("plan", "ended") else f" {self._step.id}"
        self._log(f"{self._fault.kind} at `{self._fault.record}{step}`, {details}")
