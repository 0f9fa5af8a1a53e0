"""Leave runs behind on a `Simulation`, and let its cluster move on."""

import json

import pytest

from orchestrator.engine import journal, runs
from tests.fakes.crash import Crash, Life

RESTORE = "etcd restore last --yes"
DRAIN = "drain node-1 --ignore-daemonsets --yes"


def newest():
    return runs.resolve("last")


def kill_once(run, line, condition):
    """Run a command line, and kill it after the first effect that makes the condition true."""

    def check():
        life.dead = bool(condition())

    life = Life(each=check)
    with pytest.raises(Crash):
        run.run(line, life=life)


def restore(run, *, killed_after=""):
    """Take a backup, write, and restore it. Return the restore's ID."""
    run("etcd backup")
    run.site.revision += 5000
    if killed_after:
        run.kill(RESTORE, after=killed_after)
    else:
        run(RESTORE)
    return newest()


def add_control_plane_node(run, name):
    """Add it from another machine, so that no journal tells."""
    run.site.pass_days(1)
    run.site.add_spare(name)
    run.use_machine("elsewhere")
    run(f"node add {name} --role control-plane --yes")
    run.use_machine("state")


def reinstall(site, name):
    """Reset a worker, and join it again under the same name."""
    host = site.machines[name]
    site.remove_node(name)
    host.wipe()
    host.errands.clear()
    host.install_kubernetes(min(plane.running for plane in site.planes()))
    site.register(host, plane=False)


def without_assumptions(run_id):
    """Make a journal look like those of the releases that recorded no assumptions."""
    records = [record for record in journal.records(runs.directory(run_id)) if record.get("name") != "assumed"]
    del records[0]["meta"]["assumed"]
    (runs.directory(run_id) / journal.FILE).write_text("".join(f"{json.dumps(record)}\n" for record in records))


def tokens(site):
    return {host.etcd.live.token for host in site.planes()}


def boots(site):
    return {name: host.boots for name, host in site.machines.items()}
