"""After a rollback, etcd's manifest may be newer than kubeadm."""

import pytest
import yaml

from orchestrator.maintenance.kubeadm.edits.older_manifests import with_kubeadm_defaults_of
from orchestrator.maintenance.kubeadm.edits.settings import differences
from tests.fakes.static_pods import static_pod

OF_3_5 = ("--experimental-initial-corrupt-check=true", "--experimental-watch-progress-notify-interval=5s")


def etcd(*flags):
    return yaml.safe_load(static_pod("etcd", *flags))


@pytest.mark.parametrize(("interval", "edited"), [("5s", []), ("9s", ["--watch-progress-notify-interval"])])
def test_default_flags_of_etcd_3_6_are_not_edits_for_an_older_kubeadm(interval, edited):
    current = etcd("--feature-gates=InitialCorruptCheck=true", f"--watch-progress-notify-interval={interval}")

    planned = with_kubeadm_defaults_of(etcd(*OF_3_5), current)

    assert [edit.flag for edit in differences("etcd", current, planned)] == edited


@pytest.mark.parametrize(("rendered_port", "is_edit"), [(2381, False), (2399, True)])
def test_named_probe_port_is_not_an_edit_for_an_older_kubeadm(rendered_port, is_edit):
    current, rendered = etcd("--name=a"), etcd("--name=a")
    ports = [{"name": "probe-port", "containerPort": 2381}]
    current["spec"]["containers"][0] |= {"ports": ports, "livenessProbe": {"httpGet": {"port": "probe-port"}}}
    rendered["spec"]["containers"][0] |= {"livenessProbe": {"httpGet": {"port": rendered_port}}}

    assert bool(differences("etcd", current, with_kubeadm_defaults_of(rendered, current))) is is_edit
