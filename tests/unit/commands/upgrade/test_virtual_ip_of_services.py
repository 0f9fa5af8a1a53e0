"""Hosts with systemd services hand the API's virtual IP over."""

from dataclasses import replace

from orchestrator.commands.upgrade.services import plan
from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from tests.fakes.services import placed
from tests.unit.commands.upgrade.test_upgrade_of_services import NEW, ROLLBACK, lanes, layout, made

ADDRESS = ApiAddress("198.18.0.100", 6443, ("b",), dict.fromkeys("ab", "keepalived"))


def test_address_is_elsewhere_while_etcd_or_the_api_server_restarts():
    upgraded = lanes(made(layout(), api_address=ADDRESS))

    assert [lane for lane in upgraded if lane.startswith("b:") and "address" in lane] == [
        "b: address.hand_over etcd gate:served address.start_keepalived",
        "b: note gate:before address.hand_over kube-apiserver gate:upgraded address.start_keepalived",
    ]


def test_rollback_only_moves_the_address_if_the_api_server_restarts():
    options = replace(ROLLBACK, api_address=ADDRESS)

    server, scheduler = (
        lanes(plan.rollback(layout(), [placed("b", component)], NEW, (), options, api_down=False))
        for component in ("kube-apiserver", "kube-scheduler")
    )

    assert server == ["b: address.hand_over kube-apiserver address.start_keepalived host.tidy"]
    assert scheduler == ["b: kube-scheduler host.tidy"]
