"""Helpers and assertions for the tests of `renew` and `replace-ca` on a `PkiCluster`."""

import shlex

from orchestrator.commands.certificates.facts import parse_certificates
from tests.fakes.kubeadm_pki import DAY_S, KUBELET, MANIFESTS, embedded

RENEW, REPLACE = ("certificates", "renew", "--yes"), ("certificates", "replace-ca", "--yes")


def days_left(cluster, node, path):
    return round((cluster.hosts[node].certificates(path)[0].expires - cluster.clock.wall()) / DAY_S)


def restarts(cluster):
    return [node for node, what in cluster.changes if what == "restart"]


def own(run, field):
    return parse_certificates(embedded(run.kubeconfig.read_bytes(), field).decode())


def assert_replaced(cluster, run, before):
    [new] = cluster.hosts["cp-1"].certificates(f"{cluster.pki}/ca.crt")
    for name, host in cluster.hosts.items():
        unchanged = {path for path, content in host.files.items() if content == before[name].get(path)}
        assert host.files.keys() == before[name].keys()
        assert unchanged == {path for path in host.files if path.startswith((MANIFESTS, f"{KUBELET}/kubelet."))}
        assert host.certificates(f"{cluster.pki}/ca.crt") == (new,)
        assert [path for path, content in host.files.items() if host.loaded[path] != content] == []
    assert len(cluster.hosts["cp-2"].certificates(f"{cluster.pki}/apiserver.crt")) == 1
    assert (cluster.published.decode(), own(run, "certificate-authority")) == (new.pem, (new,))
    assert own(run, "client-certificate")[0].is_issued_by(new)
    assert cluster.token_key
    assert cluster.broken_links() == set()


def files_of(cluster):
    return {name: dict(host.files) for name, host in cluster.hosts.items()}


def last_command(text):
    """The words of the last `orchestrator` command in a text, without the program name."""
    return shlex.split(text.rpartition("orchestrator ")[2].splitlines()[0])
