"""Every command in every unfinished state, and the printed commands that end the states."""

import json
import shlex
import time
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from orchestrator.cli.main import main
from orchestrator.cluster.unfinished import facts
from orchestrator.cluster.unfinished.check import IGNORE_VARIABLE, read_states, refuse_unfinished
from orchestrator.cluster.unfinished.facts import STATES, UnfinishedState
from orchestrator.cluster.unfinished.table import REFUSED_IN
from orchestrator.commands.certificates.facts import ADMIN_CONF
from orchestrator.commands.cluster.order import STOPPED
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import PlanBuilder
from orchestrator.errors import BadUsage, HostUnreachable, Refused
from orchestrator.maintenance.rolling.steps import TidyHost
from tests.fakes import scripts
from tests.fakes.application import SiteApp, SiteApps
from tests.fakes.kubeadm_pki import PkiApp, PkiCluster
from tests.fakes.power import PowerApp, PowerCluster
from tests.fakes.shellhost import ShellHost
from tests.fakes.site_machines import snapshot_of
from tests.fakes.site_world import SiteWorld
from tests.fakes.time import FakeClock
from tests.fakes.unfinished import MANIFESTS, states_answer

pytestmark = pytest.mark.usefixtures("kubeconfig")
RUN = "restore-20270114-0200-7f3a"
#: State -> what a host shows, and how the first remedy begins.
SHOWN = {
    UnfinishedState.STOPPED: ({"stopped": True}, "orchestrator cluster start"),
    UnfinishedState.RESTORING: ({"holds": [RUN]}, f"orchestrator resume {RUN}"),
    UnfinishedState.STRAY_MANIFEST: ({"files": [f"{MANIFESTS}/etcd.yaml.bak"]}, f"mv {MANIFESTS}/etcd.yaml.bak"),
    UnfinishedState.REPLACING_CA: ({"replacing_ca": True}, "orchestrator certificates replace-ca"),
    UnfinishedState.PARTLY_STOPPED: ({}, "orchestrator cluster start"),
    UnfinishedState.TRIAL: ({"emulates": "1.36"}, "orchestrator upgrade finish"),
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
def cli(capsys):
    def run(make_app, *words):
        with pytest.raises(SystemExit) as end:
            main(words, make_app=make_app)
        out, err = capsys.readouterr()
        remedies = [line.removeprefix("hint: ") for line in err.splitlines() if line.startswith("hint: ")]
        return SimpleNamespace(code=end.value.code, out=out, err=err, remedies=remedies)

    return run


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


class InState:
    """The reader of a healthy cluster in memory, except that its hosts and nodes show a state."""

    def __init__(self, reader, state):
        self._view, self._state = reader, state

    def __getattr__(self, name):
        return getattr(self._view, name)

    def ask(self, node, query, *words, **more):
        if query is STATES:
            return states_answer(**SHOWN[self._state][0])
        return self._view.ask(node, query, *words, **more)

    def nodes(self):
        if self._state is UnfinishedState.PARTLY_STOPPED:
            return tuple(replace(node, ready=True, taints=(STOPPED,)) for node in self._view.nodes())
        return self._view.nodes()


def cluster_for(command, directory):
    """Return the application class of the fake that knows this command."""
    if command.startswith("certificates"):
        return partial(PkiApp, PkiCluster(planes=1))
    if command.startswith("cluster"):
        return partial(PowerApp, PowerCluster(FakeClock(time.time())), None)
    site = SiteWorld(directory / "world", workers=1).site
    site.change_node("cp-1", container_runtime="containerd://2.1.4")
    (directory / "snapshot.db").write_bytes(snapshot_of("cp-1", site.revision))
    return partial(SiteApp, site)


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
def test_dry_run_is_refused_with_the_command_that_resolves_the_state(cli, tmp_path, monkeypatch, command, state):
    monkeypatch.chdir(tmp_path)
    healthy = cluster_for(command, tmp_path)

    def make_app(*args, **kwargs):
        app = healthy(*args, **kwargs)
        app.read_only = app.writer = InState(app.read_only, state)
        return app

    refused = cli(make_app, *command.split(), *ARGUMENTS.get(command, ()), "--dry-run")

    assert refused.code == Refused.exit_code, refused.err
    assert refused.remedies[0].startswith(SHOWN[state][1])


@pytest.mark.parametrize("command", REFUSED_IN)
def test_command_passes_the_check_in_all_other_states(command):
    cluster = PowerCluster(FakeClock())
    for state in set(UnfinishedState) - REFUSED_IN[command]:
        reader = InState(SimpleNamespace(nodes=cluster.nodes.values), state)

        refuse_unfinished(reader, command, ["cp-1"], reader.nodes())

        assert [each.state for each in read_states(reader, ["cp-1"], reader.nodes())] == [state]


def test_state_can_be_ignored_in_an_emergency(monkeypatch):
    reader = InState(None, UnfinishedState.TRIAL)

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

    found = read_states(SimpleNamespace(ask=ask), ["cp-1", "cp-2"])

    assert [(each.state, each.nodes) for each in found] == [(UnfinishedState.STOPPED, ("cp-2",))]


def test_interrupted_undo_of_a_restore_is_the_run_to_resume():
    release, build = "release-20270114-0300-1c2d", PlanBuilder(plan=RUN, of_run=RUN)
    build.add("cp-1", TidyHost.Params(), 60.0)
    Journal.create(runs.directory(release), release, build.plan("release", "release"), meta={}).close()

    assert refusal(InState(None, UnfinishedState.RESTORING), "etcd restore")[0] == f"orchestrator resume {release}"


# ---- the printed commands -------------------------------------------------------------------------------------------


def test_printed_start_resolves_a_stop(cli):
    cluster = PowerCluster(FakeClock(time.time()))
    make_app = partial(PowerApp, cluster, None)

    assert cli(make_app, "cluster", "stop", "--yes", "--no-snapshot").code == 0
    refused = cli(make_app, "reboot", "cp-1", "--dry-run")
    assert refused.code == 12

    assert cli(make_app, *words_of(refused.remedies[0]), "--yes").code == 0

    assert not any(host.held for host in cluster.hosts.values())
    assert facts.states_of_nodes(cluster.nodes.values()) == ()


def test_printed_start_resolves_a_stop_that_only_tainted_the_nodes(cli):
    cluster = PowerCluster(FakeClock(time.time()))
    cluster.change_node("worker-1", taints=(STOPPED,))
    make_app = partial(PowerApp, cluster, None)

    refused = cli(make_app, "reboot", "worker-1", "--dry-run")

    assert cli(make_app, *words_of(refused.remedies[0]), "--yes").code == 0
    assert facts.states_of_nodes(cluster.nodes.values()) == ()


def test_printed_command_resolves_a_paused_ca_replacement(cli, kubeconfig):
    cluster, apps = PkiCluster(planes=1), []
    kubeconfig.write_bytes(cluster.hosts["cp-1"].files[ADMIN_CONF])

    def make_app(*args, **kwargs):
        apps.append(PkiApp(cluster, *args, **kwargs))
        return apps[-1]

    assert cli(make_app, "certificates", "replace-ca", "--keep-old", "--yes").code == 0

    assert cli(make_app, *words_of(refusal(apps[0].read_only, "upgrade apply")[0]), "--yes").code == 0

    assert read_states(apps[-1].read_only, cluster.hosts) == ()


@pytest.mark.parametrize("way", [0, 1], ids=["finish", "rollback"])
def test_each_printed_command_resolves_a_trial(cli, tmp_path, way):
    world = SiteWorld(tmp_path / "world", workers=1)

    def carry_out(run, *words):
        apps = SiteApps(world.site)
        cli(apps, *words, "--owner", world.site.rules.owner)
        world.start(apps[-1].plan, run=run)
        world.site.pass_time(60)

    carry_out("run-1", "upgrade", "apply", "--trial")

    carry_out("run-2", *words_of(refusal(world.site.reader(), "node add")[way]))

    assert read_states(world.site.reader(), ["cp-1"]) == ()


# ---- the query, after the scripts that begin and end the states -----------------------------------------------------


class Host(ShellHost):
    """A control plane node on which nothing runs."""

    def __init__(self, root):
        super().__init__(root)
        self.program("systemctl", "echo ActiveState=inactive")
        for name in ("etcd", "kube-scheduler"):
            self.write(f"{MANIFESTS}/{name}.yaml", f"metadata:\n  name: {name}\nspec:\n  containers:\n  - name: etcd\n")

    def states(self):
        return [each.state for each in read_states(self, ["cp-1"])]


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path / "cp-1")


@pytest.mark.parametrize(
    ("plan", "state"), [("cluster-stop", UnfinishedState.STOPPED), (RUN, UnfinishedState.RESTORING)]
)
def test_held_unit_is_a_state_until_the_hold_is_removed(host, plan, state):
    def call(function):
        code = f"plan={plan} units=kubelet=kubelet\n{function} kubelet"
        host.do(scripts.using("maintenance/components/static_pod_units.sh", code))

    call("hold")
    held = host.states()
    call("release")

    assert (held, host.states()) == ([state], [])


def test_manifest_that_a_restore_moved_is_a_state(host):
    host.do(scripts.using("cluster/facts/places.sh", f'use_plan {RUN}; mkdir "$aside"; mv "$pods/etcd.yaml" "$aside"'))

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
