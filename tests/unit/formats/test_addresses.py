import pytest

from orchestrator.formats.addresses import is_loopback_url, join_host_port, split_url


@pytest.mark.parametrize(
    ("url", "parts"),
    [
        ("https://[fd00::1]:2379", ("fd00::1", "2379")),
        ("https://root@etcd-1:2379/", ("etcd-1", "2379")),
        ("etcd-1", ("etcd-1", "")),
        ("a:b:c", ("", "")),
    ],
)
def test_url_is_split_into_host_and_port(url, parts):
    assert split_url(url) == parts


@pytest.mark.parametrize("url", ["https://localhost:6443", "https://127.0.1.1/", "https://[::1]:6443"])
def test_loopback_url_is_recognized(url):
    assert is_loopback_url(url)


@pytest.mark.parametrize("url", ["https://127.lb.test:6443", "https://localhost.test", "https://198.18.0.1", ""])
def test_other_urls_are_not_loopback(url):
    assert not is_loopback_url(url)


@pytest.mark.parametrize(("host", "joined"), [("fd00::1", "[fd00::1]:443"), ("10.0.0.1", "10.0.0.1:443")])
def test_only_ipv6_addresses_get_brackets(host, joined):
    assert join_host_port(host, 443) == joined
