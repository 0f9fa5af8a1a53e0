"""Trials on real clusters: taken back with all that was written meanwhile, and finished."""

from contextlib import contextmanager

import pytest

from lab.state import Shape
from tests.lab.real import until
from tests.lab.test_upgrade_without_packages import NEWER, OLDER, from_image, with_docker
from tests.lab.trials import (
    ROLLBACK,
    TRIAL,
    asked_meanwhile,
    create_objects,
    killed_at_each_step,
    trial_and_roll_back,
    undisturbed,
)
from tests.lab.upgrading import COMPONENTS, NEW, RESUME, RETRY_TIMEOUT_S, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
FINISH = ("upgrade", "finish", "--yes", "--ssh", "--log-format", "json")
ON_NEWER = ("upgrade", "apply", "--trial", "--accept", "SystemVerification", "--yes", "--ssh")


@pytest.fixture(scope="module", params=[Shape(1, 1), Shape(3, 1)], ids=str)
def site(request, tmp_path_factory):
    with own_cluster("uf-trial", tmp_path_factory.mktemp("trial"), shape=request.param) as made:
        yield made


def test_trial_is_rolled_back(tmp_path):
    with own_cluster("uf-trial-short", tmp_path, shape=Shape(1, 0)) as site:
        trial_and_roll_back(site, "short")


@pytest.mark.parametrize("carry_out", [undisturbed, killed_at_each_step])
def test_a_rollback_keeps_all_that_was_written_during_the_trial(site, carry_out):
    there, back = trial_and_roll_back(site, carry_out.__name__.replace("_", "-"), carry_out)

    if len(site.planes) == 1:
        assert max(there.longest_outage_s, back.longest_outage_s) < 60
    else:
        assert (there.failures, back.failures) == ((), ())
        assert not any("DETOUR" in site.access.ssh(node, "iptables-save") for node in site.planes)


def test_a_trial_survives_kubeadm_and_is_finished(site):
    undisturbed(site.command, TRIAL)
    listed = create_objects(site.real, "finished")
    site.access.ssh(site.plane, "kubeadm upgrade node phase control-plane --etcd-upgrade=false", timeout_s=600)
    emulating = [site.access.ssh(n, "grep -l emulated-version /etc/kubernetes/manifests/*") for n in site.planes]

    asked_meanwhile(site, killed_at_each_step, FINISH)

    assert [len(files.split()) for files in emulating] == [3] * len(site.planes)
    assert site.running() == {"etcd": "3.6.5-0", **dict.fromkeys(COMPONENTS, f"v{NEW}")}
    assert set(site.kubelets().values()) == {(f"v{NEW}", False)}
    assert "resource.k8s.io/v1" in site.real.kubectl("api-versions").split()
    assert site.command.json("status")["trial"] is None
    assert len(site.real.read(*listed)["items"]) == 200
    proxy = ("-n", "kube-system", "daemonset/kube-proxy")
    assert site.real.read(*proxy)["spec"]["template"]["spec"]["containers"][0]["image"].endswith(NEW)


def test_dnf_trial_is_rolled_back_while_the_only_api_server_is_down(tmp_path):
    versions = {"version": OLDER, "offered": (OLDER, NEWER)}
    with own_cluster("uf-trial-dnf", tmp_path, shape=Shape(1, 0), packages="dnf", **versions) as site:
        before = site.running()
        undisturbed(site.command, ON_NEWER)
        listed = create_objects(site.real, "dnf")
        site.access.ssh(site.plane, "sed -i s/--allow-privileged/--no-such-flag/ /etc/kubernetes/manifests/kube-api*")
        until("the API to be gone", lambda: site.real.attempt("get", "nodes").returncode)

        unnamed = site.command(*ROLLBACK, code=12, timeout_s=RETRY_TIMEOUT_S).stderr
        site.command(*ROLLBACK, site.plane, code=20, timeout_s=RETRY_TIMEOUT_S)
        undisturbed(site.command, (*ROLLBACK, site.plane, "--old-settings"))

        assert "orchestrator upgrade rollback NODE" in unnamed
        assert site.running() == before
        assert len(site.real.read(*listed)["items"]) == 200
        assert "emulated" not in site.real.kubectl("-n", "kube-system", "get", "cm/kubeadm-config", "-o", "yaml")


@contextmanager
def closed_registry(site):
    """kubeadm pulls images from a port of the node's loopback at which nothing listens."""

    def use(old, new):
        settings = site.real.kubectl("get", "-n", "kube-system", "configmap/kubeadm-config", "-o", "json")
        assert f"Repository: {old}" in settings
        site.real.kubectl("replace", "-f", "-", stdin=settings.replace(f"Repository: {old}", f"Repository: {new}"))

    use("registry.k8s.io", "127.0.0.1:5000")
    yield
    use("127.0.0.1:5000", "registry.k8s.io")


def test_trial_without_packages_is_rolled_back_once_the_old_images_are_present(tmp_path):
    with own_cluster("uf-trial-plain", tmp_path, shape=Shape(1, 0), version=OLDER, offered=(), packages="none") as site:
        before, ctr, image = site.running(), "ctr --namespace k8s.io images", f"registry.k8s.io/kube-apiserver:v{OLDER}"
        with_docker(site)
        undisturbed(site.command, (*ON_NEWER, *from_image(NEWER)))
        site.access.ssh(site.plane, f"{ctr} tag {image} localhost/kept:1 && {ctr} rm {image}")

        with closed_registry(site):
            site.command(*ROLLBACK, code=11, timeout_s=RETRY_TIMEOUT_S)
        still = site.running()["kube-apiserver"]
        site.access.ssh(site.plane, f"{ctr} tag localhost/kept:1 {image}")
        undisturbed(site.command, RESUME)

        assert (still, site.running()) == (f"v{NEWER}", before)
        assert site.access.ssh(site.plane, "kubeadm version -o short").strip() == f"v{OLDER}"
