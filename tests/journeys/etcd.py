"""etcdctl on the hosts of a journey."""

from tests.lab.etcd_database import ETCDCTL, status


def etcdctl(journey, host, arguments):
    return journey.ssh(host, f"{ETCDCTL} {arguments}")


def member_id(journey, host):
    return status(journey.site.access, host)["header"]["member_id"]


def member_ids(journey):
    return {host: member_id(journey, host) for host in journey.etcd_hosts}


def leader(journey):
    elected = status(journey.site.access, journey.etcd_hosts[0])["leader"]
    return next(host for host, member in member_ids(journey).items() if member == elected)


def make_leader(journey, host):
    etcdctl(journey, leader(journey), f"move-leader {member_id(journey, host):x}")
