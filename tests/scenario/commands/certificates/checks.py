"""Helpers and assertions for the tests of `renew` and `replace-ca` on a simulated cluster."""

import shlex

from orchestrator.commands.certificates.facts import parse_certificates
from tests.fakes.pki import DAY_S, KUBELET, MANIFESTS, embedded
from tests.fakes.simulation import kubeadm_cluster
from tests.fakes.site_machines import LIST

RENEW, REPLACE = ("certificates", "renew", "--yes"), ("certificates", "replace-ca", "--yes")


def with_web(planes=2, **certificates):
    """Return a cluster with the worker `node-1`, and a Deployment there."""
    cluster = kubeadm_cluster(planes, **certificates)
    cluster.add_deployment("shop", "web", 1, on=("node-1",))
    cluster.pass_time(5)
    return cluster


def days_left(cluster, node, path):
    return round((cluster.machines[node].pki.certificates(path)[0].expires - cluster.clock.wall()) / DAY_S)


def restarts(cluster):
    return [change[1] for change in cluster.changes if change[-1].endswith("/certificates.restart")]


def own(run, field):
    return parse_certificates(embedded(run.kubeconfig.read_bytes(), field).decode())


def assert_replaced(cluster, run, before):
    [new] = cluster.machines["cp-1"].pki.certificates(f"{cluster.pki.directory}/ca.crt")
    for name, host in cluster.machines.items():
        unchanged = {path for path, content in host.files.items() if content == before[name].get(path)}
        assert host.files.keys() == before[name].keys()
        assert unchanged == {path for path in host.files if path.startswith((MANIFESTS, LIST, f"{KUBELET}/kubelet."))}
        assert host.pki.certificates(f"{cluster.pki.directory}/ca.crt") == (new,)
        assert [path for path, content in host.files.items() if host.pki.loaded[path] != content] == []
    assert len(cluster.machines["cp-2"].pki.certificates(f"{cluster.pki.directory}/apiserver.crt")) == 1
    assert (cluster.pki.published.decode(), own(run, "certificate-authority")) == (new.pem, (new,))
    assert own(run, "client-certificate")[0].is_issued_by(new)
    assert cluster.pki.token_key
    assert cluster.pki.broken_links() == set()


def files_of(cluster):
    return {name: dict(host.files) for name, host in cluster.machines.items()}


def last_command(text):
    """The words of the last `orchestrator` command in a text, without the program name."""
    return shlex.split(text.rpartition("orchestrator ")[2].splitlines()[0])
