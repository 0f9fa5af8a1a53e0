"""A secret in each field of a kubeconfig or in a user's command, and a failure: the secret is shown nowhere."""

import base64
import json
import sys
from types import SimpleNamespace

import pytest

from orchestrator import __main__ as program
from orchestrator.cli.main import explain
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.plan import PlanBuilder, StepFacts
from orchestrator.errors import HostConnectionLost, OrchestratorError
from orchestrator.kube.session import connect
from orchestrator.maintenance.hook_steps import HookCommand, NodeHooks, RunHook
from orchestrator.transport.recorded import RecordingHost
from tests.fakes.certificates import Certificates
from tests.fakes.front import Front
from tests.fakes.hosts import HereAsRoot, machine
from tests.fakes.logins import GIVEN, plugin
from tests.fakes.simulation import Simulation, kubeadm_cluster

SECRET = "hunter2"
KEY = base64.b64encode(f"-----BEGIN PRIVATE KEY-----\n{SECRET}\n".encode()).decode()
USERS = {
    "token": {"token": SECRET},
    "token with a line end": {"token": f"{SECRET}\n{SECRET}"},
    "token that no header takes": {"token": f"{SECRET}\u20ac"},
    "token of another type": {"token": [SECRET]},
    "token in the wrong place": {"token": {"token": SECRET}},
    "tokenFile": {"tokenFile": "secret"},
    "password": {"username": "jo", "password": SECRET},
    "password and token": {"username": "jo", "password": SECRET, "token": SECRET},
    "client-key-data": {"client-certificate": "cert.pem", "client-key-data": KEY},
    "client-key-data that is no base64": {"client-certificate": "cert.pem", "client-key-data": f"-{SECRET}-"},
    "client-certificate-data": {"client-certificate-data": KEY, "client-key-data": KEY},
    "env of a plugin": plugin(args=["-c", "env >&2; exit 1"], env=[{"name": "CLIENT_SECRET", "value": SECRET}]),
    "env of a plugin, with a null": plugin(env=[{"name": "CLIENT_SECRET", "value": f"{SECRET}\0"}]),
    "output of a plugin": plugin(args=["-c", f"echo {SECRET}"]),
    "token of a plugin": plugin(),
    "auth-provider": {"auth-provider": {"name": "oidc", "config": {"id-token": SECRET, "refresh-token": SECRET}}},
    "auth-provider of the past": {"auth-provider": {"name": "azure", "config": {"access-token": SECRET}}},
    "auth-provider of another type": {"auth-provider": {"name": "oidc", "config": SECRET}},
}
CLUSTERS = {
    "proxy": {"proxy-url": f"http://jo:{SECRET}@127.0.0.1:1"},
    "SOCKS proxy": {"proxy-url": f"socks5://jo:{SECRET}@127.0.0.1:1"},
    "proxy without a scheme": {"proxy-url": f"jo:{SECRET}@127.0.0.1:1"},
    "proxy with a port that is none": {"proxy-url": f"http://jo:{SECRET}@127.0.0.1:x"},
}


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return Certificates(tmp_path_factory.mktemp("pki"))


@pytest.fixture(scope="module")
def front(certificates):
    with Front(certificates) as running:
        running.refused = _Everything()
        yield running


class _Everything:
    def __contains__(self, value):
        return True


@pytest.fixture
def said(tmp_path, monkeypatch, capsys, front, certificates):
    """What is printed and kept of a request that fails, with that user and that cluster."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    for name in ("HTTPS_PROXY", "https_proxy"):
        monkeypatch.delenv(name, raising=False)
    files = {**GIVEN, "status": json.dumps({"token": SECRET}), "secret": f"{SECRET}\n"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    (tmp_path / "cert.pem").write_bytes((certificates.ca_file.parent / "127.0.0.1.pem").read_bytes())

    def ran(user, cluster):
        server = {"server": f"https://127.0.0.1:{front.port}", "certificate-authority": str(certificates.ca_file)}
        content = {
            "current-context": "a",
            "clusters": [{"name": "east", "cluster": {**server, **cluster}}],
            "users": [{"name": "jo", "user": user}],
            "contexts": [{"name": "a", "context": {"cluster": "east", "user": "jo"}}],
        }
        (tmp_path / "k").write_text(json.dumps(content).replace("HERE", str(tmp_path)))
        try:
            session = connect(str(tmp_path / "k"), None)
            answer = session.send("GET", "/version", timeout_s=5.0)
            session._client.close()
            raise session.failure(answer, "read the version")
        except OrchestratorError as err:
            sys.stderr.write(explain(err))
        except Exception:  # noqa: BLE001
            program._show_unexpected_error(*sys.exc_info())
        kept = "".join(p.read_text() for p in (tmp_path / "state").rglob("*") if p.is_file())
        return "".join(capsys.readouterr()) + kept

    return ran


@pytest.mark.parametrize(
    ("user", "cluster"),
    [*((user, {}) for user in USERS.values()), *(({}, cluster) for cluster in CLUSTERS.values())],
    ids=[*USERS, *CLUSTERS],
)
def test_kubeconfig_secrets_are_never_shown(said, user, cluster):
    shown = said(user, cluster)

    assert "error: " in shown
    assert "unexpected" not in shown
    assert SECRET not in shown


HOOK = f"notify --token {SECRET}"
REPLACE = "os-upgrade node-1 --strategy replace --yes"


@pytest.fixture
def run(tmp_path, monkeypatch):
    site = kubeadm_cluster()
    site.hook_rc = 1
    site.machines["node-1"].system.offered = {"curl": "8.1"}
    simulation = Simulation(site, tmp_path, monkeypatch)
    simulation.provide_machines()
    return simulation


def shown_by(run, command):
    """Return the output of a command whose run fails, and all reports and events of that run."""
    outputs = [run(command, code=11)]
    outputs += [run(f"runs show last -v -o {form}") for form in ("text", "json", "markdown", "html", "junit")]
    events = [path.read_text() for path in run.home.rglob("events*")]
    assert events
    return "".join([*(output.out + output.err for output in outputs), *events])


@pytest.mark.parametrize(
    ("command", "name"),
    [
        (f"drain node-1 --yes --before-node '{HOOK}'", "the before-node hook"),
        (f"reboot node-1 --yes -o json --hooks-on-node --after-node '{HOOK}'", "the after-node hook"),
        (f"{REPLACE} --create-machine '{HOOK}'", "the create-machine command"),
        (f"{REPLACE} --create-machine create-machine --destroy-machine '{HOOK}'", "the destroy-machine command"),
    ],
)
def test_failed_hook_is_named_with_its_output_but_not_quoted(run, command, name):
    preview = run(f"{command} --dry-run -v", code=None)

    shown = shown_by(run, command) + preview.out + preview.err

    assert f"{name} exited with code 1: not today" in shown
    assert SECRET not in shown


@pytest.mark.parametrize("step", [{"run": f"false {SECRET}"}, {"drain": {"nodes": "node-1", "before-node": HOOK}}])
def test_failed_playbook_quotes_neither_scripts_nor_hooks(run, step):
    (run.home / "p.yaml").write_text(json.dumps({"steps": [step]}))

    assert SECRET not in shown_by(run, "play p.yaml --yes")


def test_failed_playbook_does_not_quote_a_hook_from_a_step_option(run):
    (run.home / "p.yaml").write_text(json.dumps({"steps": [{"drain": "node-1"}]}))

    assert SECRET not in shown_by(run, f"play p.yaml --yes -e 'step1.before-node={HOOK}'")


@pytest.mark.parametrize("command", ["drain node-1 --before-node", f"{REPLACE} --create-machine"])
@pytest.mark.parametrize("text", [f"{HOOK} 'unclosed", "***"])
def test_invalid_or_masked_hook_is_refused_without_quoting_it(run, command, text):
    assert SECRET not in run(*command.split(), text, code=2).err


def test_hint_that_repeats_the_command_masks_its_hooks(run):
    run.site.add_applications()

    shown = run("drain", "node-1", "--yes", f"--after-node={HOOK}", code=None).err

    assert "--after-node '***'" in shown
    assert SECRET not in shown


class _LostConnection(HereAsRoot):
    def execute(self, argv, **how):
        raise HostConnectionLost("the connection broke", remedy="resume")


@pytest.mark.parametrize("on_node", [False, True])
@pytest.mark.parametrize(
    ("transport", "code", "timeout_s"),
    [(HereAsRoot, "exit 1", 60.0), (HereAsRoot, "exec tail -f /dev/null", 0.1), (_LostConnection, ":", 60.0)],
    ids=["failure", "timeout", "lost connection"],
)
def test_records_of_a_host_never_quote_a_hook(tmp_path, on_node, transport, code, timeout_s):
    records = []

    def record(*_, **fields):
        records.append(fields)

    host = RecordingHost(machine(transport()), tmp_path, record, SystemClock(), record)
    writer = SimpleNamespace(host=lambda _: host, this_machine=lambda _: host, chosen_context=lambda: None)
    hook = HookCommand(("sh", "-c", code, SECRET), timeout_s, on_node=on_node, variables=(("token", SECRET),))
    (step,) = NodeHooks(before=hook).before_steps(PlanBuilder(), "node-1")

    with pytest.raises(OrchestratorError) as failure:
        RunHook().apply(writer, step, StepFacts(), SimpleNamespace(guard=lambda: None, run_id="run"))

    (log,) = tmp_path.rglob("*.log")
    assert "before-node" in log.read_text()
    assert SECRET not in f"{explain(failure.value)} {records} {log.read_text()}"
