"""The operations of a random journey. Each prepares the cluster and yields its stages, or none if it does not apply."""

from collections.abc import Callable
from dataclasses import dataclass, field

from tests.fakes.pki import PKI
from tests.fakes.site_machines import OFFERS, minor_of
from tests.scenario.operations import clusters, etcd


@dataclass(frozen=True)
class Stage:
    """A command line that meets a fault."""

    line: str
    has_effect: Callable[[], bool]
    changes: dict = field(default_factory=dict)  # the fields of `Expected` that change once it has finished
    must_finish: bool = False  # an undo does not lead to a uniform, healthy cluster, so the command is then run again


def _any_host(journey):
    return journey.site.machines[journey.rng.choice(sorted(journey.site.machines))]


def _some_hosts(journey):
    """Return one or two hosts, and their names as arguments."""
    names = journey.rng.sample(sorted(journey.site.machines), journey.rng.choice((1, 1, 2)))
    return [journey.site.machines[name] for name in names], " ".join(names)


def drain(journey):
    site, name = journey.site, _any_host(journey).name
    yield Stage(f"drain {name} --ignore-daemonsets --yes", lambda: not site.evictable(name), {"cordoned": (name,)})
    if journey.expected.cordoned:
        yield Stage(f"uncordon {name}", lambda: not site.nodes[name].unschedulable, {"cordoned": ()}, must_finish=True)


def reboot(journey):
    hosts, names = _some_hosts(journey)
    boots = {host: host.boots for host in hosts}
    yield Stage(f"reboot {names} --yes", lambda: all(host.boots > boots[host] for host in hosts))


def update_os(journey):
    hosts, names = _some_hosts(journey)
    package = journey.rng.choice(("curl", "libc6"))  # libc6 needs a reboot
    for host in hosts:
        host.system.offered[package] = f"9.{journey.stages}"
    yield Stage(f"os-upgrade {names} --yes", lambda: not any(h.system.newer() or h.needs_reboot for h in hosts))


def run_script(journey):
    host, completions = _any_host(journey), []

    def flash(_job):
        yield 30.0
        completions.append(host.name)

    host.programs["flash"] = flash
    (journey.simulation.home / "firmware.bin").write_bytes(b"firmware")
    yield Stage(f"node run {host.name} --yes --file firmware.bin -- flash", lambda: len(completions) == 1)


def back_up(journey):
    directory = f"./backups-{journey.stages}"
    yield Stage(f"etcd backup --to {directory}", lambda: journey.run(f"etcd verify last --from {directory}").code == 0)


def restore(journey):
    directory, earlier_data = f"./backups-{journey.stages}", etcd.data_of(journey.site)
    journey.run(f"etcd backup --to {directory}", code=0)
    yield Stage(
        f"etcd restore last --from {directory} --yes",
        lambda: etcd.data_of(journey.site).isdisjoint(earlier_data),
        {"writes": journey.expected.writes},
    )
    yield from _clean_up(journey)


def _clean_up(journey):
    if line := journey.printed_command("etcd cleanup"):
        yield Stage(f"{line} --yes", lambda: etcd.has_one_copy_of_the_data(journey.site), must_finish=True)
    for host in journey.site.planes():  # an undo leaves its copies for the operator to delete
        host.etcd.forget()


def defragment(journey):
    hosts = journey.site.planes()
    for host in hosts:
        host.db_size_bytes, host.unused_db_bytes, host.etcd.defragmented_at = 100_000_000, 300_000_000, None
    yield Stage("etcd defrag --yes", lambda: all(host.etcd.defragmented_at for host in hosts))


def disarm(journey):
    etcd.raise_an_alarm(journey.simulation)
    yield Stage("etcd disarm --yes", lambda: not journey.site.alarms, must_finish=True)


def renew_certificates(journey):
    path = f"{PKI}/apiserver.crt"
    old = {host: host.files[path] for host in journey.site.planes()}
    yield Stage("certificates renew --yes", lambda: all(host.pki.loaded[path] != old[host] for host in old))


def replace_member(journey):
    site = journey.site
    if len(site.planes()) < 3:
        return
    host = journey.rng.choice(site.planes())
    old_id = host.etcd.member_id
    host.stop_component("etcd")
    host.etcd.damaged = True
    site.members.elect()
    yield Stage(f"etcd replace-member {host.name} --yes", lambda: old_id not in site.members, must_finish=True)
    yield from _clean_up(journey)


def upgrade(journey):
    site = journey.site
    newer = [version for [version] in OFFERS.values() if version > journey.expected.version]
    if newer:
        line = f"upgrade apply --to {minor_of(newer[0])} --yes"
        yield Stage(line, lambda: _is_at(site, newer[0]), {"version": newer[0]}, must_finish=True)


def _is_at(site, version):
    return {site.addons, *(host.running for host in site.machines.values())} == {version}


def stop_and_start(journey):
    site = journey.site
    hosts = site.machines.values()
    yield Stage("cluster stop --yes", lambda: not any(host.power.containers() for host in hosts), {"stopped": True})
    if journey.expected.stopped:
        for host in hosts:
            host.power_off()
            host.power_on()
        yield Stage("cluster start --yes", site.serves, {"stopped": False}, must_finish=True)


def add_and_remove(journey):
    """The cluster gets its size back, but may lose an older node instead of the new one."""
    site, new = journey.site, f"new-{journey.stages}"
    plane = len(site.planes()) > 1 and journey.rng.random() < 0.5
    site.add_spare(new)
    line = f"node add {new} --role {'control-plane' if plane else 'worker'} --yes"
    yield Stage(line, lambda: site.host(new).plane == plane, {"nodes": journey.expected.nodes | {new}})
    if new in journey.expected.nodes:
        old = journey.rng.choice([name for name, host in site.machines.items() if host.plane == plane])
        remaining = {"nodes": journey.expected.nodes - {old}}
        yield Stage(f"node remove {old} --yes", lambda: clusters.has_left(old)(site), remaining, must_finish=True)


OPERATIONS = (
    drain,
    reboot,
    update_os,
    run_script,
    back_up,
    restore,
    defragment,
    disarm,
    renew_certificates,
    replace_member,
    upgrade,
    stop_and_start,
    add_and_remove,
)
