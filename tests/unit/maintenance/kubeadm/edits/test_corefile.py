"""Which Corefiles kubeadm replaces with its default, and which it keeps."""

import pytest

from orchestrator.maintenance.kubeadm.edits.objects import is_default_corefile

DEFAULT = """.:53 {
    errors
    health {
       lameduck 5s
    }
    ready
    kubernetes example.org in-addr.arpa ip6.arpa {
       pods insecure
       fallthrough in-addr.arpa ip6.arpa
       ttl 30
    }
    prometheus :9153
    forward . 198.18.0.53 {
       max_concurrent 1000
    }
    cache 30  # seconds
    loop
    reload
    loadbalance
}
"""
LIMIT, LAMEDUCK = " {\n       max_concurrent 1000\n    }", " {\n       lameduck 5s\n    }"


@pytest.mark.parametrize(
    "corefile", [DEFAULT, DEFAULT.replace(LIMIT, ""), DEFAULT.replace(LIMIT, "").replace(LAMEDUCK, "")]
)
def test_older_default_with_another_domain_and_upstream_server_is_replaced(corefile):
    assert is_default_corefile(corefile)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("ttl 30", ""),
        ("loadbalance", ""),
        ("pods insecure", ""),
        (LAMEDUCK, ""),
        ("198.18.0.53", "198.18.0.53 198.18.0.54"),
        ("loop", "loop\nforward . 198.18.0.54"),
        ("cache 30", "cache 60"),
    ],
)
def test_any_other_corefile_is_kept(old, new):
    assert not is_default_corefile(DEFAULT.replace(old, new))
