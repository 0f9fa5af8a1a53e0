"""Stages that several journeys share."""

from pyrage import x25519

from tests.lab.real import until

#: Each start of the container has its own log file.
_ETCD_STARTS = "ls /var/log/pods/kube-system_etcd-*/etcd/"
#: Reads the expiry of the certificate that the API server presents, not of a file.
_EXPIRY = "openssl s_client -connect 127.0.0.1:6443 2> /dev/null < /dev/null | openssl x509 -noout -enddate || :"


def served_expiries(journey):
    return {host: journey.site.access.ssh(host, _EXPIRY) for host in journey.site.planes}


def assert_renewed(journey, expiries_before):
    for host, expiry in served_expiries(journey).items():
        assert expiry not in ("", expiries_before[host]), f"{host} serves its old certificate"


def check_the_setup(journey):
    journey.run("orchestrator doctor")
    journey.run("orchestrator hosts check")
    journey.run("orchestrator status --check")


def take_an_encrypted_backup(journey):
    identity = x25519.Identity.generate()
    (journey.home / "key.txt").touch(mode=0o600)
    (journey.home / "key.txt").write_text(f"{identity}\n")
    journey.back_up(f"orchestrator etcd backup --to ./backups --recipient {identity.to_public()} --drill")
    journey.run("orchestrator etcd drill last --api-server --from ./backups -i key.txt")


def restore_the_backup(journey):
    screen = journey.restore("orchestrator etcd restore last --from ./backups -i key.txt")
    journey.remember(screen, "To delete the old data:")


def delete_the_old_data(journey):
    journey.follow("To delete the old data:")


def replace_a_member_that_lost_its_disk(journey):
    host = journey.site.planes[-1]
    starts = journey.site.access.ssh(host, _ETCD_STARTS)
    journey.site.access.ssh(host, "rm -rf /var/lib/etcd/member; kill -9 $(pidof etcd)")
    # An operator needs longer to react than the kubelet, so etcd has had its chance to start on the empty disk.
    until(f"the kubelet on {host} to start etcd again", lambda: journey.site.access.ssh(host, _ETCD_STARTS) != starts)

    screen = journey.run(f"orchestrator etcd replace-member {host}")
    journey.run(screen.command_after(f"To delete the old data on {host}:"))
