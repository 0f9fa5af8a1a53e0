"""`upgrade` on the command line, on a cluster in memory whose components are systemd services."""

import hashlib
import json
from types import SimpleNamespace

import pytest

from orchestrator.cli.main import main
from orchestrator.cluster.facts.queries import EXAMINE
from orchestrator.cluster.facts.services import COMPONENTS
from tests.fakes.application import SiteApps
from tests.fakes.services import section
from tests.fakes.site import FakeSite
from tests.fakes.site_answers import answer
from tests.fakes.site_units import ELF
from tests.fakes.terminal import on_terminal
from tests.fakes.time import FakeClock


@pytest.fixture
def cluster(tmp_path):
    return FakeSite(FakeClock(), tmp_path / "site", planes=3, workers=1)


@pytest.fixture
def site(cluster):
    """All components are services."""
    for machine in cluster.machines.values():
        machine.units.replace_static_pods(*machine.manifests, "kube-proxy")
    return cluster


@pytest.fixture
def files(tmp_path):
    """Makes a directory with these versions of etcd or Kubernetes, and returns the flag."""

    def make(*versions):
        for version in versions:
            directory = tmp_path / "files" / f"v{version}"
            directory.mkdir(parents=True)
            for name in COMPONENTS[1:] if version.startswith("1.") else COMPONENTS[:1]:
                (directory / name).write_bytes(ELF)
                (directory / f"{name}.sha256").write_text(hashlib.sha256(ELF).hexdigest())
        return f"--files={tmp_path / 'files'}"

    return make


@pytest.fixture
def plan(cluster, kubeconfig, capsys):
    def called(*words):
        with pytest.raises(SystemExit) as end:
            main(["upgrade", "plan", *words], make_app=SiteApps(cluster))
        said = capsys.readouterr()
        return SimpleNamespace(code=end.value.code, out=said.out, err=said.err)

    return called


def switches(said):
    steps = json.loads(said.out)["steps"]
    return [(step["node"], step["id"].partition(":")[2]) for step in steps if step["action"] == "service.switch"]


def test_without_files_the_plan_shows_the_services_and_asks_for_files(plan, site):
    said = plan()

    assert said.code == 20
    assert "kube-apiserver v1.36.3 /usr/local/bin/kube-apiserver cp-1, cp-2, cp-3" in " ".join(said.out.split())
    assert "NoFiles" in said.out


@pytest.mark.parametrize(
    ("offered", "words", "hops"),
    [
        (("1.36.4", "1.37.2", "1.38.1"), (), ["v1.37.2"]),
        (("1.36.4",), (), ["v1.36.4"]),
        (("1.37.2", "1.38.1"), ("--to", "1.38"), ["v1.37.2", "v1.38.1"]),
        (("3.7.3",), (), []),
    ],
)
def test_intermediate_versions_come_from_the_files(plan, site, files, offered, words, hops):
    said = plan(files(*offered), *words, "-o", "json")

    assert (said.code, [hop["to"] for hop in json.loads(said.out)["hops"]]) == (0, hops)


def test_managers_that_an_earlier_upgrade_left_behind_catch_up_first(plan, site, files):
    host = site.machines["cp-2"]
    host.units.binaries["kube-scheduler"] = host.components["kube-scheduler"] = "1.35.4"

    said = plan(files("1.36.3", "1.37.2"), "-o", "json")

    assert (said.code, switches(said)[:2]) == (0, [("cp-2", "kube-scheduler"), ("cp-1", "kube-apiserver")])


def test_the_leader_of_etcd_is_switched_last(plan, site, files):
    said = plan(files("3.7.3"), "-o", "json")

    assert switches(said) == [("cp-2", "etcd"), ("cp-3", "etcd"), ("cp-1", "etcd")]
    assert json.loads(said.out)["etcdHops"] == ["v3.7.3"]


@pytest.mark.parametrize(
    ("words", "code", "text"),
    [
        (("--to", "1.35"), 20, "1.35"),
        (("--to", "1.38"), 20, "Kubernetes 1.38"),
        (("--nodes", "nobody"), 2, "nobody"),
        (("--os-packages", "all"), 2, "os-upgrade"),
        (("--patches", "/p"), 2, "--patches"),
    ],
)
def test_unsupported_option_is_refused(plan, site, files, words, code, text):
    said = plan(files("1.37.2"), *words)

    assert (said.code, text in said.err) == (code, True), said.err


def test_a_flag_that_is_gone_stops_the_upgrade_until_it_is_accepted(plan, site, files):
    site.machines["cp-2"].units.rejected_flags["kube-apiserver"] = section(
        "flag", "name", "/etc/default/api", text="unknown flag: --name"
    )
    flag = files("1.37.2")

    refused, accepted = plan(flag), plan(flag, "--accept", "FlagsRefused")

    assert (refused.code, accepted.code) == (20, 0)
    assert "| --- /etc/default/api\n" in refused.out


@pytest.mark.parametrize("offered", [("1.37.2", "3.7.3"), ("3.7.3",)], ids=["all", "etcd"])
def test_confirmation_screen(site, kubeconfig, files, tmp_path, monkeypatch, screen, offered):
    files(*offered)
    monkeypatch.chdir(tmp_path)
    words = ("upgrade", "apply", "--files", "files", "--no-try-data")

    assert on_terminal(*words, make_app=SiteApps(site, asks=True), typed="n\n").text == screen


def test_host_with_cgroup_v1_gets_a_warning(plan, site, files):
    machine = site.machines["cp-2"]
    facts = answer(machine, EXAMINE, (), 0) + section("cgroup", text="tmpfs")
    machine.answers[EXAMINE] = lambda: facts

    said = plan(files("1.37.2"))

    assert (said.code, "CgroupV1" in said.out, "ConfigMap" in said.out) == (0, True, False)


def test_in_a_kubeadm_cluster_with_packages_only_etcd_comes_from_the_files(plan, cluster, files):
    for machine in cluster.planes():
        machine.units.replace_static_pods("etcd")

    said = plan(files("3.7.3"), "-o", "json")

    actions = [step["action"] for step in json.loads(said.out)["steps"]]
    order = [action for action in actions if action in ("etcd.snapshot", "service.switch", "kubeadm.upgrade")]
    assert order[:6] == ["etcd.snapshot", *["service.switch"] * 3, "etcd.snapshot", "kubeadm.upgrade"]
    assert (said.code, "ExternalEtcd" in said.out) == (0, False)
