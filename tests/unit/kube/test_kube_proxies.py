"""Which proxy is used, by Go's rules. The same table is in golang.org/x/net/http/httpproxy."""

import pytest

from orchestrator.kube import proxies

PROXY = "http://proxy:3128"


@pytest.mark.parametrize(
    ("url", "environ", "proxy"),
    [
        ("https://api:6443", {"HTTPS_PROXY": PROXY}, PROXY),
        ("https://api:6443", {"https_proxy": PROXY}, PROXY),
        ("https://api:6443", {"https_proxy": "http://other", "HTTPS_PROXY": PROXY}, PROXY),
        ("https://api:6443", {"HTTPS_PROXY": "proxy:3128"}, PROXY),
        ("https://api:6443", {"HTTP_PROXY": PROXY, "ALL_PROXY": PROXY, "all_proxy": PROXY}, ""),
        ("http://api:8080", {"HTTP_PROXY": PROXY}, PROXY),
        ("https://127.0.0.1:6443", {"HTTPS_PROXY": PROXY}, ""),
        ("https://127.9.9.9:6443", {"HTTPS_PROXY": PROXY}, ""),
        ("https://[::1]:6443", {"HTTPS_PROXY": PROXY}, ""),
        ("https://localhost:6443", {"HTTPS_PROXY": PROXY}, ""),
        ("https://api:6443", {"HTTPS_PROXY": "http://jo:pass#word@proxy:3128"}, ""),
    ],
)
def test_the_environment_names_a_proxy_as_for_go(url, environ, proxy):
    assert proxies.of_environment(url, environ) == proxy


@pytest.mark.parametrize(
    ("rules", "spared", "not_spared"),
    [
        ("*", ["https://api:6443", "https://10.0.0.1"], []),
        ("example.com", ["https://example.com", "https://api.example.com"], ["https://notexample.com"]),
        (".example.com", ["https://api.example.com"], ["https://example.com"]),
        ("*.example.com", ["https://api.example.com"], ["https://example.com"]),
        ("Example.com:6443", ["https://EXAMPLE.com:6443"], ["https://example.com"]),
        ("a, 10.0.0.0/8 ,b", ["https://10.1.2.3:6443"], ["https://11.0.0.1", "https://10.example.com"]),
        ("10.0.0.1", ["https://10.0.0.1:6443"], ["https://10.0.0.10"]),
        ("10.0.0.1:443", ["https://10.0.0.1"], ["https://10.0.0.1:6443"]),
        ("fd00::1,fd00:1::/32", ["https://[fd00::1]:6443", "https://[fd00:1::7]"], ["https://[fe00::1]"]),
        ("[fd00::1]:6443", ["https://[fd00::1]:6443"], ["https://[fd00::1]"]),
        ("10.0.0.0/99,,", [], ["https://10.0.0.1"]),
    ],
)
def test_no_proxy_matches_as_in_go(rules, spared, not_spared):
    def taken(url):
        return bool(proxies.of_environment(url, {"HTTPS_PROXY": PROXY, "NO_PROXY": rules}))

    assert [url for url in spared if taken(url)] == []
    assert [url for url in not_spared if not taken(url)] == []


def test_a_proxy_is_shown_without_its_password():
    assert proxies.shown("http://jo:hunter2@proxy:3128") == PROXY
    assert proxies.shown(PROXY) == PROXY
