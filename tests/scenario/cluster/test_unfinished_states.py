"""Every command in every unfinished state, and the printed commands that end the states."""

import json
import shlex
from types import SimpleNamespace

import pytest

from orchestrator.cluster.unfinished.check import IGNORE_VARIABLE, read_unfinished_work, refuse_unfinished
from orchestrator.cluster.unfinished.facts import UnfinishedState
from orchestrator.cluster.unfinished.table import REFUSED_IN
from orchestrator.commands.certificates.facts import STAGE_DIRECTORY
from orchestrator.commands.cluster.order import STOPPED
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import PlanBuilder
from orchestrator.errors import BadUsage, HostUnreachable, Refused
from orchestrator.maintenance.run_steps import TidyHost
from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site import FakeSite
from tests.fakes.site_machines import snapshot_of
from tests.fakes.time import FakeClock
from tests.fakes.unfinished import MANIFESTS, states_answer

pytestmark = pytest.mark.usefixtures("kubeconfig")
RUN = "restore-20270114-0200-7f3a"
#: State -> how the first remedy begins.
REMEDIES = {
    UnfinishedState.STOPPED: "orchestrator cluster start",
    UnfinishedState.RESTORING: f"orchestrator resume {RUN}",
    UnfinishedState.STRAY_MANIFEST: f"mv {MANIFESTS}/etcd.yaml.bak",
    UnfinishedState.REPLACING_CA: "orchestrator certificates replace-ca",
    UnfinishedState.PARTLY_STOPPED: "orchestrator cluster start",
    UnfinishedState.TRIAL: "orchestrator upgrade finish",
}
ARGUMENTS = {
    "upgrade rollback": ("cp-1",),
    "node add": ("new-1", "--role", "worker"),
    "os-upgrade": ("cp-1",),
    "reboot": ("cp-1",),
    "node run": ("cp-1", "--command", "true"),
    "etcd restore": ("snapshot.db",),
    "etcd replace-member": ("cp-1",),
}


@pytest.fixture
def operator(tmp_path, monkeypatch):
    site = kubeadm_cluster()
    site.add_applications()
    return Simulation(site, tmp_path, monkeypatch)


def first_hint(output):
    return next(line.removeprefix("hint: ") for line in output.err.splitlines() if line.startswith("hint: "))


def words_of(printed):
    program, *words = shlex.split(printed, comments=True)
    assert program == "orchestrator"
    return words


def refusal(reader, command, hosts=("cp-1",)):
    """Return the remedies with which the table refuses a command."""
    with pytest.raises(Refused) as refused:
        refuse_unfinished(reader, command, hosts)
    return refused.value.remedy.splitlines()


# ---- all pairs ------------------------------------------------------------------------------------------------------


def enter(site, state):
    """Leave on the cluster what a command leaves that has not finished."""
    host = site.machines["cp-1"]
    match state:
        case UnfinishedState.STOPPED:
            host.units.holds["kubelet"] = "cluster-stop"
        case UnfinishedState.RESTORING:
            host.units.holds["etcd"] = RUN
        case UnfinishedState.STRAY_MANIFEST:
            host.files[f"{MANIFESTS}/etcd.yaml.bak"] = b""
        case UnfinishedState.REPLACING_CA:
            host.files[f"{STAGE_DIRECTORY}/began-trust"] = b"2026-11-18T00:00:00Z"
        case UnfinishedState.PARTLY_STOPPED:
            for name in site.nodes:
                site.change_node(name, taints=(STOPPED,))
        case UnfinishedState.TRIAL:
            host.emulates["kube-apiserver"] = "1.36"


def reader_in(state):
    site = FakeSite(FakeClock(), None)
    enter(site, state)
    return site.reader()


#: The preflight of upgrades reports these as findings, from its own facts. The tests of upgrades have them.
FINDINGS = {
    (command, state)
    for command in ("upgrade apply", "upgrade apply --trial", "upgrade finish")
    for state in (UnfinishedState.TRIAL, UnfinishedState.STRAY_MANIFEST)
}
REFUSED = [
    (c, s) for c, states in REFUSED_IN.items() for s in UnfinishedState if s in states and (c, s) not in FINDINGS
]


@pytest.mark.parametrize(("command", "state"), REFUSED)
def test_dry_run_is_refused_with_the_command_that_resolves_the_state(operator, command, state):
    (operator.home / "snapshot.db").write_bytes(snapshot_of("cp-1", operator.site.revision))
    enter(operator.site, state)

    refused = operator.run(*command.split(), *ARGUMENTS.get(command, ()), "--dry-run", code=Refused.exit_code)

    assert first_hint(refused).startswith(REMEDIES[state])


@pytest.mark.parametrize("command", REFUSED_IN)
def test_command_passes_the_check_in_all_other_states(command):
    for state in set(UnfinishedState) - REFUSED_IN[command]:
        reader = reader_in(state)

        refuse_unfinished(reader, command, ["cp-1"], reader.nodes())

        assert [each.state for each in read_unfinished_work(reader, ["cp-1"], reader.nodes())] == [state]


def test_state_can_be_ignored_in_an_emergency(monkeypatch):
    reader = reader_in(UnfinishedState.TRIAL)

    monkeypatch.setenv(IGNORE_VARIABLE, "stopped,trial")
    refuse_unfinished(reader, "certificates replace-ca", ["cp-1"])

    monkeypatch.setenv(IGNORE_VARIABLE, "all")
    with pytest.raises(BadUsage):
        refuse_unfinished(reader, "certificates replace-ca", ["cp-1"])


def test_host_that_cannot_be_read_shows_no_state():
    def ask(node, _):
        if node == "cp-1":
            raise HostUnreachable("no route to host", remedy="turn it on")
        return states_answer(stopped=True)

    found = read_unfinished_work(SimpleNamespace(ask=ask), ["cp-1", "cp-2"])

    assert [(each.state, each.nodes) for each in found] == [(UnfinishedState.STOPPED, ("cp-2",))]


def test_interrupted_undo_of_a_restore_is_the_run_to_resume():
    release, build = "release-20270114-0300-1c2d", PlanBuilder(plan=RUN, undone_run=RUN)
    build.add("cp-1", TidyHost.Params(), 60.0)
    Journal.create(runs.directory(release), release, build.plan("release", "release"), meta={}).close()

    assert refusal(reader_in(UnfinishedState.RESTORING), "etcd restore")[0] == f"orchestrator resume {release}"


# ---- the printed commands -------------------------------------------------------------------------------------------


def states(operator):
    reader = operator.site.reader()
    return read_unfinished_work(reader, list(operator.site.machines), reader.nodes())


def test_printed_start_resolves_a_stop(operator):
    operator.run("cluster stop --yes --no-snapshot")
    refused = operator.run("reboot cp-1 --dry-run", code=12)

    operator.run(*words_of(first_hint(refused)), "--yes")

    assert states(operator) == ()


def test_printed_start_resolves_a_stop_that_only_tainted_the_nodes(operator):
    operator.site.change_node("node-1", taints=(STOPPED,))
    refused = operator.run("reboot node-1 --dry-run", code=20)

    operator.run(*words_of(first_hint(refused)), "--yes")

    assert states(operator) == ()


def test_printed_command_resolves_a_paused_ca_replacement(operator):
    operator.run("certificates replace-ca --keep-old --yes")

    operator.run(*words_of(refusal(operator.site.reader(), "upgrade apply")[0]), "--yes")

    assert states(operator) == ()


@pytest.mark.parametrize("way", [0, 1], ids=["finish", "rollback"])
def test_each_printed_command_resolves_a_trial(operator, way):
    operator.run("upgrade apply --trial --yes")
    operator.site.pass_time(60)

    operator.run(*words_of(refusal(operator.site.reader(), "node add")[way]), "--yes")

    assert states(operator) == ()


# ---- the query, after the scripts that begin and end the states -----------------------------------------------------


class Host(ShellHost):
    """A control plane node on which nothing runs."""

    def __init__(self, root):
        super().__init__(root)
        self.program("systemctl", "echo ActiveState=inactive")
        for name in ("etcd", "kube-scheduler"):
            self.write(f"{MANIFESTS}/{name}.yaml", f"metadata:\n  name: {name}\nspec:\n  containers:\n  - name: etcd\n")

    def states(self):
        return [each.state for each in read_unfinished_work(self, ["cp-1"])]


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path / "cp-1")


@pytest.mark.parametrize(
    ("plan", "state"), [("cluster-stop", UnfinishedState.STOPPED), (RUN, UnfinishedState.RESTORING)]
)
def test_held_unit_is_a_state_until_the_hold_is_removed(host, plan, state):
    def call(function):
        code = f"plan={plan} units=kubelet=kubelet\n{function} kubelet"
        host.do(scripts.using("maintenance/kubeadm/components/static_pod_units.sh", code))

    call("hold")
    held = host.states()
    call("release")

    assert (held, host.states()) == ([state], [])


def test_manifest_that_a_restore_moved_is_a_state(host):
    host.do(scripts.using("cluster/facts/paths.sh", f'use_plan {RUN}; mkdir "$aside"; mv "$pods/etcd.yaml" "$aside"'))

    assert refusal(host, "upgrade apply")[0].startswith(f"orchestrator resume {RUN}")


def test_stage_of_a_ca_replacement_is_a_state_until_it_is_removed(host):
    host.do(scripts.whole("commands/certificates/create_stage.sh"), "trust", stdin="cluster.new YQ==\n")
    staged = host.states()
    host.do(scripts.whole("commands/certificates/remove_stage.sh"))

    assert (staged, host.states()) == ([UnfinishedState.REPLACING_CA], [])


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("etcd.yaml.bak", "metadata:\n  name: etcd\n"),
        ("etcd's copy", 'metadata:\n  name: "etcd"\n'),
        ("etcd.json", json.dumps({"metadata": {"name": "etcd"}})),
        ("kube-apiserver.yml", "metadata:\n  name: kube-apiserver\n"),
    ],
)
def test_printed_move_resolves_a_stray_manifest_and_keeps_every_component(host, name, text):
    host.write(f"{MANIFESTS}/{name}", text)
    host.write(f"{MANIFESTS}/.etcd.yaml.swp", "metadata:\n  name: etcd\n")
    host.write(f"{MANIFESTS}/backup.yaml", "metadata:\n  name: etcd-backup\n")

    host.do(refusal(host, "certificates replace-ca")[0])

    assert host.states() == []
    assert host.path(f"{MANIFESTS}/kube-apiserver.yaml").exists() is ("apiserver" in name)
