"""Read and fragment the database of an etcd member, with etcdctl on its host."""

import json

from tests.lab.real import until

#: Finds the member's files: of kubeadm, or of one of the three services in `lab/scratch/etcd.py`.
ETCDCTL = r"""
for files in \
  "/etc/ssl/etcd/ssl ca.pem admin-$(hostname).pem admin-$(hostname)-key.pem" \
  "/etc/etcd ca.crt etcd.crt etcd.key" \
  "/etc/etcd/pki ca.pem etcd.pem etcd-key.pem" \
  "/etc/kubernetes/pki/etcd ca.crt healthcheck-client.crt healthcheck-client.key"
do
  set -- $files
  [ ! -e "$1/$3" ] || break
done
/proc/$(pidof -s etcd)/root/usr/local/bin/etcdctl --command-timeout=30s --cacert=$1/$2 --cert=$1/$3 --key=$1/$4"""


#: Writes 8 MB and discards them.
_FRAGMENT = rf"""
etcdctl() {{ command="$*"; {ETCDCTL} $command; }}
for number in $(seq 8); do head -c 1000000 /dev/zero | etcdctl put /padding/$number; done
revision=$(etcdctl del --prefix /padding/ --write-out=fields | sed -n 's/^"Revision" : //p')
etcdctl compaction --physical "$revision"
"""


def status(access, host):
    return json.loads(access.ssh(host, f"{ETCDCTL} endpoint status --write-out=json"))[0]["Status"]


def is_fragmented(access, host):
    sizes = status(access, host)
    return sizes["dbSize"] - sizes["dbSizeInUse"] > 6_000_000


def fragment(access, hosts):
    """Give every member unused space. A young database may have none."""
    access.ssh(hosts[0], _FRAGMENT)
    until("every member to have unused space", lambda: all(is_fragmented(access, host) for host in hosts))
