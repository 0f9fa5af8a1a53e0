"""Switching a service: when it must not start, and what it reports when the new binary fails."""

import json

import pytest

from orchestrator.cluster.facts.services import SERVICES
from orchestrator.cluster.protocols import JobStatus
from orchestrator.commands.upgrade.services.steps import SwitchService
from orchestrator.engine.actions import StepContext, Tools
from orchestrator.engine.host import Completed
from orchestrator.engine.plan import Step
from orchestrator.errors import CommandFailed, GoalNotReached, Refused
from tests.fakes.services import section, service_answer
from tests.fakes.steps import stored
from tests.fakes.time import FakeClock

HOSTS = ("a", "b", "c")
PARAMS = SwitchService.Params(
    component="etcd", unit="etcd.service", program="/bin/etcd", version="v3.6.5", etcd_hosts=HOSTS
)
STEP = Step("2/a/service.switch:etcd", "service.switch", "a", PARAMS, 900.0)


class Members:
    """Three hosts with etcd. The command on the first exits with `rc`, and leaves its unit with the facts `then`."""

    def __init__(self, *, down=(), rc=0, **then):
        self.versions = {name: "3.5.26" for name in HOSTS if name not in down}
        self.rc, self.then, self.commands = rc, then, []

    def job_status(self, node, job):
        return JobStatus("absent")

    def run_to_completion(self, node, argv, job, **_):
        self.commands.append(argv[4:])
        self.versions[node] = self.versions[node] if self.rc else "3.6.5"
        return Completed((), self.rc, b"", b"illegal v2store content\n", 1.0)

    def ask(self, node, query, *words):
        if query is SERVICES:
            facts = self.then if self.commands else {}
            return service_answer("etcd", version=self.versions[node], flags=f"name={node}", **facts)
        listed = [{"ID": n, "name": name, "clientURLs": [name]} for n, name in enumerate(HOSTS, 1)]
        statuses = [
            {"Endpoint": name, "Status": {"header": {"member_id": n}, "version": self.versions[name], "leader": 2}}
            for n, name in enumerate(HOSTS, 1)
            if name in self.versions
        ]
        health = [{"endpoint": name, "health": name in self.versions} for name in HOSTS]
        parts = {"members": {"members": listed}, "status": statuses, "health": health, "alarms": {}}
        return "".join(section(name, text=json.dumps(part)) for name, part in parts.items())


def switch(hosts):
    clock = FakeClock()
    action = SwitchService(Tools(clock))
    now = action.probe(hosts, STEP)
    action.apply(
        hosts, STEP, now, StepContext("run-1", STEP, None, clock, lambda *_, **__: None, lambda: None, stored(now))
    )


def test_a_member_is_switched_with_the_version_to_roll_back_to():
    hosts = Members()

    switch(hosts)

    assert [command[:4] for command in hosts.commands] == [["etcd.service", "/bin/etcd", "v3.6.5", "v3.5.26"]]


def test_no_member_restarts_while_another_one_is_down():
    hosts = Members(down=["c"])

    with pytest.raises(Refused, match="1 of 3"):
        switch(hosts)

    assert hosts.commands == []


@pytest.mark.parametrize(("rc", "state"), [(3, "running"), (4, "fails")])
def test_binary_that_exits_immediately_is_quoted_with_the_state_of_the_old_one(rc, state):
    with pytest.raises(CommandFailed, match=f"illegal v2store content\n.*v3.5.26.*{state}"):
        switch(Members(rc=rc))


def test_binary_that_fails_later_suggests_a_rollback():
    with pytest.raises(GoalNotReached, match=r"etcd.service.*failed") as failed:
        switch(Members(pid="", ActiveState="failed"))

    assert failed.value.remedy.endswith("orchestrator upgrade rollback a")
