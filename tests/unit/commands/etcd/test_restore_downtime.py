"""Which workloads a restore interrupts."""

import pytest

from orchestrator.commands.etcd.restore.downtime import describe_downtime
from orchestrator.kube.model import OwnerRef, Pod

OWNER = OwnerRef("StatefulSet", "db", "apps/v1")
PODS = [
    Pod(
        "shop", f"db-{n}", f"uid-{n}", "n1", "Running", ready=True, controller=OWNER, endpoints=((f"198.19.0.{n}", 80),)
    )
    for n in range(2)
]


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ([b"uid-0 \x0a198.19.0.0", b"uid-1 \x0a198.19.0.1"], "none expected"),
        ([b"k8s:enc:aescbc:v1:key:x"] * 2, "unknown"),
        ([b"uid-0 \x0a198.19.0.0"], "some failed requests for shop/db"),
        ([b"older-uid \x0a198.19.0.0", b"uid-1 \x0a198.19.7.7"], "shop/db (all pods"),
    ],
)
def test_pod_survives_only_with_the_same_uid_and_address(values, expected):
    stored = [(f"/registry/pods/shop/db-{n}".encode(), value) for n, value in enumerate(values)]

    assert describe_downtime(PODS, stored).startswith(expected)


@pytest.mark.parametrize(
    ("stored_address", "expected"),
    [
        (b"\x0b198.19.0.12", "shop/db (all pods"),
        (b'"198.19.0.12"', "shop/db (all pods"),
        (b"\x0a198.19.0.1\x32", "none expected"),  # the next field's tag looks like a digit
        (b'"198.19.0.1"', "none expected"),
    ],
)
def test_whole_address_must_match(stored_address, expected):
    stored = [(b"/registry/pods/shop/db-1", b"uid-1 " + stored_address)]

    assert describe_downtime([PODS[1]], stored).startswith(expected)
