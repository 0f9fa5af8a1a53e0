"""`--try-data` on the command line: when it runs, where, what it fetches, and what stops an upgrade."""

import json
from types import SimpleNamespace

import pytest

from orchestrator.cli.main import main
from orchestrator.commands.upgrade.try_data.command import FIND_IMAGE, TRY_DATA
from orchestrator.errors import CommandTimedOut
from tests.fakes.application import SiteApps
from tests.fakes.site import FakeSite
from tests.fakes.time import FakeClock
from tests.scenario.commands.upgrade.test_trial_runs import BEGIN, FINISH, Operator

UNREADABLE = """@@objects 300 /registry/
@@new update 500
 deviceclasses/gpu
 {"message": "no kind is registered"}
@@asked new
@@asked present
"""


@pytest.fixture
def apps(tmp_path):
    return SiteApps(FakeSite(FakeClock(), tmp_path / "site", planes=3, workers=1))


@pytest.fixture
def run(apps, kubeconfig, capsys):
    def called(*words):
        with pytest.raises(SystemExit) as end:
            main(["upgrade", *words], make_app=apps)
        said = capsys.readouterr()
        return SimpleNamespace(code=end.value.code, out=said.out, err=" ".join(said.err.split()))

    return called


def answering(apps, query, answer):
    for machine in apps.site.machines.values():
        machine.answers[query] = answer


def tries(apps):
    return {name: n for name, machine in apps.site.machines.items() if (n := machine.looks[TRY_DATA.name])}


@pytest.mark.parametrize(
    ("words", "tried"),
    [
        (("plan",), False),
        (("plan", "--try-data"), True),
        (("apply",), True),
        (("apply", "--dry-run"), True),
        (("apply", "--no-try-data"), False),
        (("apply", "--to", "1.36.3"), False),
    ],
)
def test_data_check_runs_on_one_node_that_is_not_the_etcd_leader(run, apps, words, tried):
    run(*words)

    assert list(tries(apps).values()) == ([1] if tried else [])
    assert apps.site.leader not in tries(apps)


def test_an_unreadable_object_stops_plan_and_apply_until_it_is_accepted(run, apps):
    answering(apps, TRY_DATA, lambda: UNREADABLE)

    plan, apply = run("plan", "--try-data", "-o", "json"), run("apply")
    accepted = run("plan", "--try-data", "--accept", "DataUnreadable")
    run("apply", "--accept", "DataUnreadable")

    assert (plan.code, apply.code, accepted.code) == (20, 20, 0)
    assert [problem["key"] for problem in json.loads(plan.out)["triedData"][0]["problems"]] == [
        "/registry/deviceclasses/gpu"
    ]
    assert "DeviceClass gpu: no kind is registered" in apply.err
    assert "--accept DataUnreadable" in apply.err
    assert "DataUnreadable" in accepted.out
    assert [app.plan is not None for app in apps] == [False, False, False, True]


def test_each_intermediate_version_is_checked_and_an_object_is_reported_once(run, apps):
    answering(apps, TRY_DATA, lambda: UNREADABLE)
    for machine in apps.site.machines.values():
        machine.offers["1.38"] = ("1.38.1",)

    plan = json.loads(run("plan", "--try-data", "--to", "1.38", "-o", "json").out)

    assert [(each["version"], len(each["problems"])) for each in plan["triedData"]] == [("v1.37.2", 1), ("v1.38.1", 0)]


@pytest.mark.slow
def test_data_is_checked_before_a_trial_starts_and_before_it_finishes(tmp_path, kubeconfig, capsys):
    operator = Operator(tmp_path / "trial", capsys)

    operator.run(*BEGIN)
    before_the_trial = tries(operator)
    operator.type(*FINISH, "--no-try-data")
    operator.type(*FINISH)

    assert (before_the_trial, tries(operator)) == ({"cp-1": 1}, {"cp-1": 2})


def test_blocked_upgrade_skips_the_data_check(run, apps):
    apps.site.machines["cp-1"].files["/etc/kubernetes/manifests/etcd.yaml.backup"] = b""

    assert (run("apply").code, tries(apps)) == (20, {})


def too_slow():
    raise CommandTimedOut("cp-2: a script did not end within 1800 s", remedy="")


@pytest.mark.parametrize(
    ("query", "answer", "why"),
    [
        (TRY_DATA, lambda: "@@missing curl\n", "curl"),
        (TRY_DATA, too_slow, "1800"),
        (FIND_IMAGE, lambda: "@@said\n kubectl: not found\n", "kubectl: not found"),
    ],
)
def test_upgrade_continues_with_a_warning_if_the_data_check_cannot_run(run, apps, query, answer, why):
    answering(apps, query, answer)

    said = run("apply")

    assert why in said.err.partition("DataNotTried")[2]
    assert "sh -c" not in said.err
    assert apps[0].plan is not None


def test_a_dry_run_does_not_fetch_the_image(run, apps):
    answering(apps, FIND_IMAGE, lambda: "@@api-server-image\n registry.k8s.io/kube-apiserver:v1.37.2\n@@host-images\n")

    said = run("apply", "--dry-run")

    assert (said.code, tries(apps)) == (3, {})
    assert "orchestrator upgrade plan --try-data --to 1.37.2" in said.err
