"""What must hold in a simulated year. The model sees command lines, screens and the cluster, and imports no code of the
program."""

import re
from dataclasses import dataclass, field

HOUR_S = 3600.0
PAUSED, REFUSED = 4, 20
_OPEN = ("open", "paused")


@dataclass(frozen=True)
class Call:
    """One command line, and what came of it."""

    operator: str
    line: str
    code: int | None  # None if the process was killed
    screen: str
    started: str  # the ID of the run that it began; "" if none
    confirmed: bool  # somebody answered a question with yes

    @property
    def verb(self):
        return self.line.split()[0]

    @property
    def target(self):
        """The run that a `resume`, `undo` or `etcd cleanup` means."""
        found = re.search(r"(?m)^last: (\S+)", self.screen) or re.search(r"\S+-\d{8}-\d{4}-\w{4}", self.line)
        return found[found.lastindex or 0] if found else ""


@dataclass
class KnownRun:
    """A run that an operator has started."""

    operator: str
    line: str
    planned: dict  # name -> the UID of its Node, for the machines that the run may change
    left_at: float
    shape: tuple  # of the cluster, when the run was left
    state: str  # open, paused, repeated, finished or closed
    accepted_losses: frozenset = frozenset()  # the writes that existed when its loss of data was confirmed


@dataclass
class Observation:
    """The cluster before or after a command."""

    at: float
    writes: set
    revision: int
    uids: dict
    versions: dict = field(default_factory=dict)  # (machine, part) -> version
    machines: dict = field(default_factory=dict)  # name -> whatever maintenance changes there, except cordons


def writes_in(text):
    return {int(number) for number in re.findall(r"(?m)^write(\d+):", text)}


def observe(site):
    seen = Observation(site.wall(), writes_in(site.stored), site.revision, {n: x.uid for n, x in site.nodes.items()})
    for name, host in (site.machines | site.spares).items():
        packages = {each: package.version for each, package in host.packages.items()}
        data = host.etcd.live and host.etcd.live.token
        seen.machines[name] = (host.boots, packages, host.running, host.joining.clean, host.plane and data)
        if name in site.nodes:
            versions = {**packages, "running kubelet": host.running, "API server": host.server}
            seen.versions |= {(seen.uids[name], part): version for part, version in versions.items() if version}
    return seen


def shape_of(site):
    """Return what a plan may rely on."""
    nodes = sorted((node.uid, node.kubelet_version, site.machines[name].server) for name, node in site.nodes.items())
    return nodes, sorted(site.members)


class Model:
    """`runs` has every run by its ID."""

    def __init__(self, site):
        self._site = site
        self.runs = {}
        self.held = False
        self.trial_snapshots = []  # the files of an open trial
        self._own_drain = {}  # operator -> the node, if their latest command was a drain that cordoned it

    def problems(self, call, before):
        """Return what the call did wrong, and remember what it promised."""
        after = observe(self._site)
        run = self.runs.get(call.target)
        found = [*self._of_data(call, run, before, after), *_of_versions(call, before, after)]
        if run and call.verb in ("resume", "undo"):
            found += _of_machines(run, before, after)
        found += self._of_promises(call, run)
        self._remember(call, run, after)
        if call.started and "Data loss" in call.screen:
            self.runs[call.started].accepted_losses = frozenset(before.writes)
        return found + self._site.rules.broken

    def _of_data(self, call, run, before, after):
        site = self._site
        if len({host.etcd.live.token for host in site.planes() if host.up("etcd")}) > 1:
            yield "etcd is split"
        if after.revision < before.revision and site.serves():
            yield f"etcd's revision fell from {before.revision} to {after.revision}"
        lost = before.writes - after.writes - (run.accepted_losses if run else frozenset())
        if not lost or call.line.startswith("etcd restore"):
            return
        is_recent = run is not None and before.at - run.left_at < HOUR_S  # its own confirmation still counts
        was_told = "Data loss" in call.screen and (call.confirmed or "--yes" in call.line)
        if not is_recent and not was_told:
            yield f"the writes since {min(lost)} are lost, and no confirmation said so"
        kept_by_undo = [host.etcd.discarded.configuration for host in site.planes() if host.etcd.discarded]
        is_saved = any(lost <= writes_in(stored) for _version, stored in (*site.configurations.values(), *kept_by_undo))
        if not is_recent and not is_saved:
            yield f"the writes since {min(lost)} are in no snapshot or copy"

    def _of_promises(self, call, run):
        site = self._site
        if call.code == 1:
            yield "the program crashed"
        if call.code == 2 and (run is None or _must_be_stored(call, run)):
            yield "a valid command line was rejected"
        if call.code == REFUSED and "hint:" not in call.screen:
            yield "the refusal has no hint"
        if self.held and call.verb in ("drain", "reboot", "os-upgrade") and call.started:
            yield "maintenance began during a hold"
        if missing := [path.name for path in self.trial_snapshots if not path.exists()]:
            yield f"the snapshot of the open trial is gone: {missing}"
        node = self._own_drain.get(call.operator)
        if call.line == "undo last --yes" and node in site.nodes and site.nodes[node].unschedulable:
            yield f"`undo last` did not undo the drain of {node}"
        if run and call.verb == "resume" and call.code == REFUSED and self._is_untouched(run):
            if "superseded" in call.screen:
                yield "the run is called superseded, but nothing has changed"
            if run.state == "paused" and "no terminal" in call.screen:
                yield "a paused run did not continue unattended"

    def _is_untouched(self, run):
        """Whether the cluster has kept its shape, and no later run of the same command has got anywhere."""
        others = (other for other in self.runs.values() if other is not run and other.left_at > run.left_at)
        has_successor = any(other.line.split()[0] == run.line.split()[0] for other in others)
        return run.shape == shape_of(self._site) and not has_successor

    def _remember(self, call, run, after):
        if "--scheduled" not in call.line:
            self._own_drain.pop(call.operator, None)
        if call.verb in ("hold", "continue") and call.code == 0:
            self.held = call.verb == "hold"
        state = {0: "finished", PAUSED: "paused"}.get(call.code, "open")
        if call.started:
            self._add_run(call, run, state, after)
        if run is None or call.code == REFUSED:
            return
        if call.verb == "resume" and run.state in _OPEN:
            run.state, run.left_at, run.shape = state, after.at, shape_of(self._site)
            run.planned = {name: uid or after.uids.get(name) for name, uid in run.planned.items()}
            if call.started:  # the work continues as a new run
                run.state = "closed"
        elif call.verb != "resume" and call.code == 0 and "Nothing was undone" not in call.screen:
            run.state = "closed"

    def _add_run(self, call, origin, state, after):
        named = [word for word in call.line.split() if word in after.machines]
        planned = origin.planned if origin else {name: after.uids.get(name) for name in named or after.uids}
        line = origin.line if origin and call.verb == "resume" else call.line
        if state == "finished":
            for earlier in self.runs.values():
                if (earlier.operator, earlier.line, earlier.state) == (call.operator, line, "open"):
                    earlier.state = "repeated"
        self.runs[call.started] = KnownRun(call.operator, line, planned, after.at, shape_of(self._site), state)
        # For an hour, `last` prefers a run that has stopped halfway.
        own_runs = [run for run in self.runs.values() if run.operator == call.operator and run.state in _OPEN]
        is_unambiguous = all(after.at - run.left_at > 2 * HOUR_S for run in own_runs)
        cordon = self._site.nodes[named[0]].cordon if call.verb == "drain" else None
        if state == "finished" and is_unambiguous and cordon and cordon.run == call.started:
            self._own_drain[call.operator] = named[0]


def _must_be_stored(call, run):
    """Whether a screen has promised a `resume`, an `undo` or a cleanup that needs the run's journal."""
    keeps_old_data = run.line.startswith(("etcd restore", "etcd replace-member")) and run.state == "finished"
    is_open = run.state in _OPEN and "--scheduled" not in run.line
    return call.operator == run.operator and (keeps_old_data or is_open)


def _of_versions(call, before, after):
    if "rollback" in call.line or call.target.startswith("rollback"):
        return
    for (uid, part), old in before.versions.items():
        new = after.versions.get((uid, part), old)
        if new < old:
            yield f"{part} of {uid} went back from {old} to {new}"


def _of_machines(run, before, after):
    for name, state in before.machines.items():
        if after.machines[name] == state:
            continue
        if name not in run.planned or run.planned[name] != before.uids.get(name):
            yield f"{name} was changed, but the run did not plan for this machine"
        if run.state == "repeated":
            yield f"{name} was changed again by a run that had been repeated"
