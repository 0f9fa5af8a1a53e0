"""The steps of `resources restore` where the API server does not take everything at once."""

import re
from types import SimpleNamespace

import pytest

from orchestrator.commands.resources.restore.records import Entry, Owner, Records, Result
from orchestrator.commands.resources.restore.steps import RETRY_S, ApplyObjects, FinishRestore
from orchestrator.engine.actions import StepContext
from orchestrator.engine.events import NullSink
from orchestrator.engine.plan import Blocked, Done, History
from orchestrator.kube.objects import ApiObjects
from tests.fakes.disk import small_disk
from tests.fakes.resources import CONFIG_MAPS, WritableApi, item
from tests.fakes.server import said
from tests.fakes.steps import step
from tests.fakes.time import FakeClock

MAPS = "/api/v1/namespaces/shop/configmaps"


@pytest.fixture
def api():
    with WritableApi({"v1": [CONFIG_MAPS]}, {"/api/v1/configmaps": []}) as server:
        yield server


@pytest.fixture
def clock():
    return FakeClock()


@pytest.fixture
def writer(api, clock, tmp_path):
    session = api.session(tmp_path)
    return SimpleNamespace(
        local_path=lambda name: tmp_path / name, objects=lambda: ApiObjects(session, clock, NullSink())
    )


@pytest.fixture
def records(writer):
    with Records(writer, "p").created(plans_of_runs=set) as made:
        yield made


def entry(name, **fields):
    metadata = {"name": name, "namespace": "shop"}
    return Entry(
        f"configmaps shop/{name}", f"{MAPS}/{name}", {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata},
        **fields,
    )  # fmt: skip


def carry_out(action, planned, writer, clock):
    """Apply a step, and decide it again."""
    run = StepContext("run-1", planned, None, clock, lambda *_, **__: None, lambda: None)
    action.apply(writer, planned, action.probe(writer, planned), run)
    return action.decide(action.probe(writer, planned), planned, History())


def wave(objects, existing="skip"):
    return step("resources.apply", "settings", plan="p", objects=objects, existing=existing)


def test_an_object_that_is_refused_is_tried_again_after_the_others(api, writer, records, clock):
    records.add("settings", entry("needs-b"))
    records.add("settings", entry("b"))
    api.refuses = lambda r: said(403, "b is missing") if "needs" in r.path and not api.find(f"{MAPS}/b")[0] else None

    decision = carry_out(ApplyObjects(), wave(2), writer, clock)

    assert isinstance(decision, Done)
    assert [result.outcome for result in records.results()] == ["created", "created"]


def test_an_object_that_stays_refused_is_reported_and_ends_the_wave(api, writer, records, clock):
    records.add("settings", entry("bad"))
    api.refuses = lambda _: said(422, "the name is bad", reason="Invalid")

    decision = carry_out(ApplyObjects(), wave(1), writer, clock)

    assert isinstance(decision, Done)
    (result,) = records.results()
    assert result.outcome == "failed"
    assert "the name is bad" in result.why
    assert clock.now() >= RETRY_S


def test_an_object_is_recreated_once_the_old_one_is_gone(api, writer, records, clock):
    api.objects["/api/v1/configmaps"] = [item("a", "shop", kind="ConfigMap")]
    records.add("settings", entry("a", uid="uid-a"))
    answers = [said(409, "it has finalizers"), api._change]
    api.on("DELETE", "/api/v1/*", *answers)

    carry_out(ApplyObjects(), wave(1, "recreate"), writer, clock)

    assert [result.outcome for result in records.results()] == ["recreated"]
    assert api.find(f"{MAPS}/a")[0]["metadata"]["uid"] != "uid-a"


def test_a_resumed_run_does_not_delete_the_new_object(api, writer, records, clock):
    api.objects["/api/v1/configmaps"] = [item("a", "shop", kind="ConfigMap", metadata={"uid": "new"})]
    records.add("settings", entry("a", uid="old"))

    carry_out(ApplyObjects(), wave(1, "recreate"), writer, clock)

    assert api.find(f"{MAPS}/a")[0]["metadata"]["uid"] == "new"


def test_wave_is_blocked_without_the_local_copies(writer, records):
    action = ApplyObjects()

    assert isinstance(action.decide(action.probe(writer, wave(1)), wave(1), History()), Blocked)


def test_an_object_without_its_owner_stays_and_is_reported(api, writer, records, clock):
    owners = (Owner("v1", "ConfigMap", "gone", f"{MAPS}/gone"),)
    records.add("settings", entry("a", owners=owners))
    carry_out(ApplyObjects(), wave(1), writer, clock)

    decision = carry_out(FinishRestore(), step("resources.finish", "owners", plan="p"), writer, clock)

    assert isinstance(decision, Done)
    assert "ownerReferences" not in api.find(f"{MAPS}/a")[0]["metadata"]
    assert "ConfigMap gone" in records.results()[-1].why


def test_a_pvc_that_does_not_get_its_volume_in_time_is_reported(api, writer, records, clock):
    """Somebody else's claim was faster."""
    records.add("settings", entry("data", volume_path="/api/v1/persistentvolumes/disk"))
    carry_out(ApplyObjects(), wave(1), writer, clock)

    carry_out(FinishRestore(), step("resources.finish", "owners", plan="p"), writer, clock)

    assert re.search("Pending.* disk", records.results()[-1].why)


def test_the_value_of_a_secret_is_not_in_the_reason_of_a_failure(api, writer, records, clock):
    records.add("settings", entry("a"))
    api.refuses = lambda _: said(500, ".data.password: expected string, got &value.valueUnstructured{Value:12345}")

    carry_out(ApplyObjects(), wave(1), writer, clock)

    assert records.results()[0].why == ".data.password: expected string"


def test_results_stay_readable_after_the_disk_was_full(records):
    result = Result("settings", "configmaps shop/a", "created")
    records.report(result)
    with small_disk(100), pytest.raises(OSError, match="too large"):  # enough for a part of the second line
        records.report(result)

    assert records.results() == (result,)
