"""etcdctl on the hosts of a journey."""

import json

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


def etcdctl(journey, host, arguments):
    return journey.ssh(host, f"{ETCDCTL} {arguments}")


def _status(journey, host):
    return json.loads(etcdctl(journey, host, "endpoint status --write-out=json"))[0]["Status"]


def member_id(journey, host):
    return _status(journey, host)["header"]["member_id"]


def member_ids(journey):
    return {host: member_id(journey, host) for host in journey.etcd_hosts}


def leader(journey):
    elected = _status(journey, journey.etcd_hosts[0])["leader"]
    return next(host for host, member in member_ids(journey).items() if member == elected)


def make_leader(journey, host):
    etcdctl(journey, leader(journey), f"move-leader {member_id(journey, host):x}")
