"""Helpers for clusters whose components are systemd services."""

from contextlib import contextmanager

from lab import versions
from lab.scratch import etcdfiles
from tests.lab.upgrading import NEW, OLD

OLD_ETCD, NEW_ETCD = (versions.KUBERNETES[version].etcd for version in (OLD, NEW))
SERVERS = "kube-apiserver kube-controller-manager kube-scheduler"
_RUNNING = """for unit in etcd kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy; do
  pid=$(systemctl show --value -p MainPID $unit)
  [ "$pid" = 0 ] || echo $unit $pid $(/proc/$pid/exe --version | grep -o -m 1 '[0-9][0-9.]*$')
done"""
_SETTINGS = rf"""
systemctl cat etcd {SERVERS} 2>&- || true
cat /etc/etcd.env /etc/etcd/*.yml 2>&- || true
systemctl show etcd -p NeedDaemonReload,ActiveState
find /var/lib/etcd -name '*.etcd.*' -prune -o -printf '%u:%g\n' | sort -u
"""


def etcd_files():
    return f"--files {etcdfiles.release(NEW_ETCD)}"


def processes(journey):
    """Return (host, component) -> (PID, version)."""
    lines = ((host, *line.split()) for host in journey.hosts for line in journey.ssh(host, _RUNNING).splitlines())
    return {(host, component): (pid, version) for host, component, pid, version in lines}


def running_versions(journey):
    """Return component -> the versions that run."""
    found = {}
    for (_, component), (_, version) in processes(journey).items():
        found.setdefault(component, set()).add(version)
    return found


@contextmanager
def keeping_settings(journey):
    """After the block, the units, etcd's settings and the owner of its data must be as before."""
    before = [journey.ssh(host, _SETTINGS) for host in journey.etcd_hosts]
    yield
    assert [journey.ssh(host, _SETTINGS) for host in journey.etcd_hosts] == before
