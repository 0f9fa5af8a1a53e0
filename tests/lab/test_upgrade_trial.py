"""Trials on real clusters: taken back with all that was written meanwhile, and finished."""

import pytest

from lab.state import Shape
from tests.lab.trials import TRIAL, asked_meanwhile, killed_at_each_step, take_back, undisturbed
from tests.lab.upgrading import ACCEPTED, COMPONENTS, NEW, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
FINISH = ("upgrade", "finish", *ACCEPTED, "--yes", "--ssh", "--log-format", "json")
#: The longest time without an API, by the number of control planes. A load balancer takes up to 2 s to notice a server
#: that is gone, and the others answer meanwhile: a request may fail, but not all of a second.
AWAY_S = {1: 60.0, 3: 1.0}


@pytest.fixture(scope="module", params=[Shape(1, 1), Shape(3, 1)], ids=str)
def site(request, tmp_path_factory):
    with own_cluster("uf-trial", tmp_path_factory.mktemp("trial"), shape=request.param) as made:
        yield made


@pytest.mark.parametrize("carry_out", [undisturbed, killed_at_each_step])
def test_a_rollback_keeps_all_that_was_written_during_the_trial(site, carry_out):
    there, back = take_back(site, carry_out.__name__.replace("_", "-"), carry_out)

    assert max(there.longest_outage_s, back.longest_outage_s) < AWAY_S[len(site.planes)]


def test_a_trial_survives_kubeadm_and_is_finished(site):
    undisturbed(site.command, TRIAL)
    site.access.ssh(site.plane, "kubeadm upgrade node phase control-plane --etcd-upgrade=false", timeout_s=600)
    emulating = [site.access.ssh(n, "grep -l emulated-version /etc/kubernetes/manifests/*") for n in site.planes]

    asked_meanwhile(site, killed_at_each_step, FINISH)

    assert [len(files.split()) for files in emulating] == [3] * len(site.planes)
    assert site.running() == {"etcd": "3.6.5-0", **dict.fromkeys(COMPONENTS, f"v{NEW}")}
    assert set(site.kubelets().values()) == {(f"v{NEW}", False)}
    assert "resource.k8s.io/v1" in site.real.kubectl("api-versions").split()
    assert site.command.json("status")["trial"] is None
    assert len(site.real.read("widgets", "-A")["items"]) == 20
    proxy = ("-n", "kube-system", "daemonset/kube-proxy")
    assert site.real.read(*proxy)["spec"]["template"]["spec"]["containers"][0]["image"].endswith(NEW)
