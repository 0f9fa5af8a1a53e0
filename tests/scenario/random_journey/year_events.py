"""What happens in a simulated year. Each event is a function of the year, and does nothing if it does not apply."""

import re

from tests.fakes.site_machines import OFFERS, minor_of
from tests.fakes.stored_runs import reinstall
from tests.scenario.random_journey import stages

BACKUP = "etcd backup -q --scheduled --keep last=2"


def _workers(year):
    return [name for name, host in year.site.machines.items() if not host.plane]


def _own_runs(year, *states):
    return [name for name, run in year.model.runs.items() if run.operator == year.operator and run.state in states]


def _resume_or_undo(year, line):
    """Type it in a script, with or without --yes, or on a terminal."""
    flag, answer = year.rng.choice((("", None), (" --yes", None), (" --yes", None), ("", True), ("", False)))
    call = year.run(line + flag, answer=answer, killed=year.rng.random() < 0.1 and line.startswith("undo"))
    year.end_outage(call)
    year.follow_refusal(call)


# ---- operations, which are often left open --------------------------------------------------------------------------


def maintain_hosts(year):
    operation = year.rng.choice((stages.drain, stages.reboot, stages.reboot, stages.update_os, stages.run_script))
    year.start(next(operation(year)).line)


def maintain_control_plane(year):
    operation = year.rng.choice((stages.defragment, stages.renew_certificates))
    year.start(next(operation(year)).line)


def replace_member(year):
    is_whole = len(year.site.members.running()) == len(year.site.members)
    stage = next(stages.replace_member(year), None) if is_whole else None
    if stage and year.start(stage.line).code != 0 and year.rng.random() < 0.7:
        year.run(stage.line)


def restore(year):
    directory = f"./backups-{year.stages}"
    if year.run(f"etcd backup --to {directory}").code == 0:
        year.pass_days(year.rng.choice((0.01, 2)))
        year.start(f"etcd restore last --from {directory} --yes")


def upgrade(year):
    oldest = min(host.running for host in year.site.machines.values())
    newer = [version for [version] in OFFERS.values() if version > oldest]
    if not newer or year.model.trial_snapshots:
        return
    line = f"upgrade apply --to {minor_of(newer[0])} --yes"
    if year.rng.random() < 0.4:
        year.run(f"{line} --pause-after control-planes")
    else:
        year.start(line)


def start_or_end_trial(year):
    site, model = year.site, year.model
    if model.trial_snapshots:
        model.trial_snapshots = []
        year.run(year.rng.choice(("upgrade finish --yes", "upgrade rollback --yes")))
    elif {host.running for host in site.machines.values()} == {"1.36.3"}:
        earlier = set(site.kept.glob("*.db"))
        if year.run("upgrade apply --trial --to 1.37 --yes").code == 0:
            model.trial_snapshots = list(set(site.kept.glob("*.db")) - earlier)


def add_or_remove_node(year, roles=("control-plane", "worker")):
    """A name is reused whenever its machine is free."""
    site = year.site
    free = [name for name, host in site.spares.items() if host.joining.clean and not host.joining.progress]
    role = year.rng.choice(roles)
    names = [name for name, host in site.machines.items() if host.plane == (role != "worker") and name != "cp-1"]
    if len(names) > 1 and not free:
        year.start(f"node remove {year.rng.choice(names)} --yes")
    elif len(site.machines) < 6:
        name = free[0] if free else site.add_spare(f"new-{year.stages}").name
        year.start(f"node add {name} --role {role} --yes")


def repeat_a_command(year):
    lines = [run.line for run in year.model.runs.values() if run.state in ("open", "paused")]
    hosts = year.site.machines
    repeatable = [line for line in lines if line.startswith(("drain", "reboot", "os-upgrade", "upgrade apply"))]
    if repeatable := [line for line in repeatable if all(name in hosts for name in re.findall(r"\w+-\d+", line))]:
        year.run(year.rng.choice(repeatable).removesuffix(" --pause-after control-planes"))


# ---- what others do -------------------------------------------------------------------------------------------------


def back_up_on_schedule(year, times=None):
    """One of the backups may fail."""
    times = times or year.rng.choice((2, 5))
    failing = year.rng.randrange(2 * times)
    for number in range(times):
        for host in year.site.planes():
            host.faults |= {"snapshot": "refuses"} if number == failing else {}
        year.run(BACKUP)
        for host in year.site.planes():
            host.faults.pop("snapshot", None)
        year.pass_days(1 / 24)


def uncordon_with_kubectl(year):
    year.log("kubectl uncordon")
    for name, node in year.site.nodes.items():
        if node.unschedulable:
            year.site.change_node(name, unschedulable=False, cordon=None)


def reinstall_a_worker(year):
    name = year.rng.choice(_workers(year))
    year.log(f"{name} is reinstalled with kubeadm")
    reinstall(year.site, name)


def hold_or_continue(year):
    if year.model.held:
        year.run("continue")
    elif year.rng.random() < 0.5:
        year.run("hold --reason incident")
    elif year.run("etcd backup --to ./before-hold").code == 0:
        year.run("hold --reason incident")
        year.start("etcd restore last --from ./before-hold --yes")
        year.run(f"drain {_workers(year)[0]} --ignore-daemonsets --yes")
        year.run("continue")


# ---- coming back to a run -------------------------------------------------------------------------------------------


def drain_and_undo(year):
    call = year.run(f"drain {year.rng.choice(_workers(year))} --ignore-daemonsets --yes")
    if call.code == 0 and call.started:
        if year.rng.random() < 0.5:
            back_up_on_schedule(year, times=1)
        year.run("undo last --yes")


def come_back_to_last(year):
    if _own_runs(year, "open", "paused", "repeated", "finished"):
        _resume_or_undo(year, f"{year.rng.choice(('resume', 'resume', 'undo'))} last")


def come_back_to_open_run(year):
    if names := _own_runs(year, "open", "paused", "repeated"):
        _resume_or_undo(year, f"{year.rng.choice(('resume', 'resume', 'undo'))} {year.rng.choice(names)}")


def come_back_to_old_data(year):
    if names := [name for name in _own_runs(year, "finished") if name.startswith(("restore", "replace-member"))]:
        name = year.rng.choice(names)
        if year.rng.random() < 0.5:  # otherwise, the members rarely change between a restore and its undo
            add_or_remove_node(year, roles=("control-plane",))
        if year.rng.random() < 0.6:
            _resume_or_undo(year, f"undo {name}")
        else:
            year.run(f"etcd cleanup {name} --yes")


WEIGHTS = {
    maintain_hosts: 4,
    maintain_control_plane: 1,
    replace_member: 1,
    restore: 4,
    upgrade: 2,
    start_or_end_trial: 1,
    add_or_remove_node: 3,
    repeat_a_command: 2,
    back_up_on_schedule: 2,
    uncordon_with_kubectl: 2,
    reinstall_a_worker: 1,
    hold_or_continue: 1,
    drain_and_undo: 2,
    come_back_to_last: 3,
    come_back_to_open_run: 6,
    come_back_to_old_data: 4,
}
