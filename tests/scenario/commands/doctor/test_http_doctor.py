"""What `doctor` finds, from this machine to the run lock."""

import json
import socket
import time
from datetime import UTC, datetime

import pytest

from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.commands.doctor import command as doctor
from orchestrator.engine import runs
from orchestrator.engine.events import NullSink
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import Plan
from orchestrator.errors import BadUsage
from orchestrator.features import permissions
from orchestrator.maintenance.preflight import Severity
from orchestrator.messages.text import MAX_NAMES
from orchestrator.operations import App
from tests.fakes.api import REVIEWS, Api
from tests.fakes.certificates import Certificates
from tests.fakes.server import ok, page, said

DAY_S = 86400.0
LEASE = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/*"


@pytest.fixture(autouse=True)
def _surroundings(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    for name in ("KUBECONFIG", "KUBERNETES_SERVICE_HOST", "HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"):
        monkeypatch.delenv(name, raising=False)


@pytest.fixture
def api():
    with Api() as running:
        yield running


def examined(path, commands=("doctor",)):
    """The findings by check name, in their order."""
    app = App(ConnectionSettings(str(path), retry_timeout_s=doctor.RETRY_TIMEOUT_S), NullSink())
    found = {f.check: f for f in doctor.examine(app, commands)}
    if "session" in vars(app):
        app.session._client.close()
    return found


def a_run(state="failed"):
    """Create a run in this state, and return its ID."""
    run = runs.new_id("drain", time.time())
    with Journal.create(runs.directory(run), run, Plan("drain", "drain n1", ()), meta={}) as journal:
        if state == "failed":
            journal.failed(BadUsage("x", remedy="y"))
        else:
            journal.mark("ended", outcome="finished")
    return run


def lease(run="drain-9", age_s=5.0):
    """A lock that was last renewed `age_s` ago."""
    at = datetime.fromtimestamp(time.time() - age_s, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    spec = {"holderIdentity": "sam@desk", "acquireTime": at, "renewTime": at, "leaseDurationSeconds": 15}
    return {"metadata": {"annotations": {"kube-orchestrator.io/run": run} if run else {}}, "spec": spec}


def test_findings_come_in_the_order_in_which_commands_need_them(api, tmp_path):
    found = examined(api.kubeconfig(tmp_path), ("status", "doctor"))

    assert list(found) == [
        "python",
        "state directory",
        "kubeconfig",
        "context",
        "connection",
        "clock",
        "server version",
        "credentials",
        "server certificate",
        "permissions: status",
        "permissions: doctor",
        "run lock",
    ]
    assert Severity.ERROR not in {f.severity for f in found.values()}
    assert found["context"].text == "stub: cluster stub-cluster, user stub-user"
    assert api.asked("PATCH") == api.asked("PUT") == api.asked("DELETE") == []
    assert {r.path for r in api.asked("POST")} == {REVIEWS}


def test_impersonation_is_reported(api, tmp_path):
    found = examined(api.kubeconfig(tmp_path, user={"as": "viewer"}))

    assert found["context"].text.endswith("viewer")


def test_each_permission_is_asked_for_once_however_many_commands_need_it(api, tmp_path):
    examined(api.kubeconfig(tmp_path), tuple(permissions()))
    asked = [json.dumps(r.body["spec"], sort_keys=True) for r in api.asked("POST", REVIEWS)]

    assert len(asked) == len(set(asked))


def test_without_a_kubeconfig_the_cluster_checks_are_skipped(tmp_path):
    found = examined(tmp_path / "none")

    assert list(found) == ["python", "state directory", "kubeconfig"]
    assert found["kubeconfig"].severity is Severity.ERROR
    assert found["kubeconfig"].remedy


@pytest.mark.lab_full
def test_a_server_that_is_down_is_one_finding_and_the_credentials_are_still_looked_at(api, tmp_path):
    path = api.kubeconfig(tmp_path)
    api.down()

    found = examined(path)

    assert found["connection"].severity is Severity.ERROR
    assert api.url in found["connection"].text
    assert "credentials" in found
    assert not any(c.startswith(("permissions", "run lock")) for c in found)


def test_credentials_that_cannot_be_loaded_are_one_finding(tmp_path):
    with Api(tls=Certificates(tmp_path)) as api:
        found = examined(api.kubeconfig(tmp_path, user={"tokenFile": "/no/such/token"}))

    assert found["connection"].severity is Severity.ERROR
    assert "/no/such/token" in found["connection"].text
    assert "credentials" not in found


def test_an_expired_server_certificate_is_found_although_tls_fails(tmp_path):
    with Api(tls=Certificates(tmp_path, valid_s=-2 * DAY_S)) as api:
        found = examined(api.kubeconfig(tmp_path))

    assert found["connection"].severity is found["server certificate"].severity is Severity.ERROR
    assert "2 days ago" in found["server certificate"].text
    assert "orchestrator certificates renew" in found["server certificate"].remedy


def test_a_client_certificate_that_expires_soon_is_a_warning(tmp_path):
    certificates = Certificates(tmp_path)
    certificate, key = certificates.issue("jo", valid_s=10 * DAY_S)
    with Api(tls=certificates) as api:
        user = {"client-certificate": str(certificate), "client-key": str(key)}
        found = examined(api.kubeconfig(tmp_path, user=user))

    assert found["credentials"].severity is Severity.WARNING
    assert "9 days" in found["credentials"].text


def test_a_kubeconfig_that_others_can_read_is_a_warning_with_the_command(api, tmp_path):
    path = api.kubeconfig(tmp_path)
    path.chmod(0o644)

    found = examined(path)["kubeconfig"]

    assert (found.severity, found.remedy) == (Severity.WARNING, f"chmod 0600 {path}")


def test_unfinished_runs_suggest_resume_and_undo(api, tmp_path):
    ended, failed = a_run("finished"), a_run()

    found = examined(api.kubeconfig(tmp_path))["unfinished runs"]

    assert found.severity is Severity.WARNING
    assert found.text == f"{failed} (failed)"
    assert f"orchestrator resume {failed}" in found.remedy
    assert f"orchestrator undo {failed}" in found.remedy
    assert ended not in found.text


def test_of_many_unfinished_runs_a_few_are_listed_and_the_rest_counted(api, tmp_path):
    for _ in range(MAX_NAMES + 2):
        a_run()

    assert examined(api.kubeconfig(tmp_path))["unfinished runs"].text.endswith(" and 2 more")


def test_a_damaged_run_does_not_suggest_resume(api, tmp_path):
    run = a_run()
    (runs.directory(run) / "journal.jsonl").write_text("{}\n")

    found = examined(api.kubeconfig(tmp_path))["unfinished runs"]

    assert found.text == f"{run} (damaged)"
    assert str(runs.directory(run)) in found.remedy
    assert "resume" not in found.remedy


def test_finished_runs_are_ok(api, tmp_path):
    a_run("finished")

    found = examined(api.kubeconfig(tmp_path))

    assert (found["unfinished runs"].severity, found["unfinished runs"].text) == (Severity.NOTE, "none")
    assert found["state directory"].severity is Severity.NOTE


def test_a_state_directory_that_cannot_be_made_is_found(api, tmp_path):
    (tmp_path / "state").write_text("a file")

    found = examined(api.kubeconfig(tmp_path))["state directory"]

    assert found.severity is Severity.ERROR
    assert str(tmp_path / "state") in found.text
    assert "XDG_STATE_HOME" in found.remedy


@pytest.mark.parametrize(
    ("run", "age_s", "resumable"), [("drain-9", 5.0, False), ("drain-9", 90.0, True), ("", 5.0, False)]
)
def test_a_held_lock_is_reported_with_its_holder(api, tmp_path, run, age_s, resumable):
    api.lease = lease(run, age_s)

    found = examined(api.kubeconfig(tmp_path))["run lock"]

    assert found.severity is Severity.WARNING
    assert all(word in found.text for word in ("sam@desk", run))
    assert ("orchestrator resume drain-9" in found.remedy) is resumable


def test_an_abandoned_lock_of_an_unknown_run_has_no_hint(api, tmp_path):
    api.lease = lease(run="", age_s=90.0)

    found = examined(api.kubeconfig(tmp_path))["run lock"]

    assert found.severity is Severity.WARNING
    assert found.remedy == ""


def test_a_failed_request_is_a_finding_and_the_checks_continue(api, tmp_path):
    api.on("GET", LEASE, said(403, "leases is forbidden"))
    api.on("POST", REVIEWS, page(404, "no reviews here"))

    found = examined(api.kubeconfig(tmp_path))

    assert found["permissions"].severity is found["run lock"].severity is Severity.ERROR
    assert "leases is forbidden" in found["run lock"].text


def test_an_optional_permission_is_only_a_warning(api, tmp_path):
    def review(request):
        name = request.body["spec"]["resourceAttributes"].get("name")
        return ok({"status": {"allowed": name != "kube-proxy"}})

    api.on("POST", REVIEWS, review)

    found = examined(api.kubeconfig(tmp_path), ["upgrade"])["permissions: upgrade"]

    assert found.severity is Severity.WARNING
    assert found.text.endswith("get configmaps kube-proxy in kube-system (optional)")


def test_permissions_are_those_of_the_commands_that_are_listed():
    assert doctor.permission_sets(["drain", "drain"]) == ("drain",)
    assert doctor.permission_sets(None) == tuple(permissions())
    with pytest.raises(BadUsage, match="dance") as caught:
        doctor.permission_sets(["dance"])
    assert "uncordon" in caught.value.remedy
    assert "undo" in caught.value.remedy


def test_undo_and_release_are_the_same_permissions_and_roles():
    assert doctor.permission_sets(["undo"]) == doctor.permission_sets(["release"]) == ("release",)
    assert doctor.roles(["undo"]) == doctor.roles(["release"])
    assert doctor.roles(["undo"])[0]["metadata"]["name"] == "orchestrator-release"


def test_the_default_owner_is_user_at_host(monkeypatch):
    monkeypatch.setenv("LOGNAME", "jo")

    assert App(ConnectionSettings(), NullSink()).owner == f"jo@{socket.gethostname()}"
    assert App(ConnectionSettings(owner="ops"), NullSink()).owner == "ops"


def test_k3s_renews_its_certificates_by_a_restart(tmp_path):
    with Api(tls=Certificates(tmp_path, valid_s=2 * DAY_S)) as api:
        api.on("GET", "/version", ok({"gitVersion": "v1.34.3+k3s1"}))
        found = examined(api.kubeconfig(tmp_path))

    assert found["server version"].severity is Severity.NOTE
    assert "systemctl restart k3s" in found["server certificate"].remedy


def test_failure_of_the_second_request_is_a_finding(api, tmp_path):
    api.on("GET", "/version", ok({"gitVersion": "v1.37.2"}), said(403, "forbidden"))

    found = examined(api.kubeconfig(tmp_path))

    assert found["connection"].severity is Severity.ERROR


def test_inaccessible_state_directory_is_a_finding(api, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / ("x" * 300)))  # unlike a file mode, this also stops root

    assert examined(api.kubeconfig(tmp_path))["state directory"].severity is Severity.ERROR
