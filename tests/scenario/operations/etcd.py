"""Backups and restores of etcd, and the repair of its members."""

from pyrage import x25519

from tests.fakes.site_etcd import ALARMS
from tests.scenario.operations.operation import NEW, ONE, THREE, Operation, killed

#: etcd's revision when the operator wants to go back to the snapshot.
LATER_REVISION = 5000
RESTORE, UNDO = "etcd restore last --yes", "undo {run} --yes"
IDENTITY = x25519.Identity.generate()
FULL_BACKUP = f"etcd backup --to ./backups --recipient {IDENTITY.to_public()}"
REBUILD = "etcd restore last --from ./backups -i key.txt --onto cp-1 --yes"
REPLACE_MEMBER = "etcd replace-member cp-3 --yes"


def back_up(simulation):
    simulation.run("etcd backup")
    simulation.site.revision = LATER_REVISION


def supersede_a_restore(simulation):
    killed(RESTORE, after="restore_data", first=back_up)(simulation)
    simulation.site.members.use_token("restored by somebody else")


def has_no_snapshot_on_a_host(site):
    return not any(path.endswith("-before.db") for host in site.planes() for path in host.files)


def take_backups_and_kill_one(simulation):
    for _ in range(2):
        simulation.run(FULL_BACKUP)
        simulation.site.revision += 1
        simulation.site.pass_time(3600)
    simulation.kill(f"{FULL_BACKUP} --scheduled", after="collect")
    simulation.site.pass_time(3600)


def has_one_backup_with_a_recovery_set(site):
    names = [path.name for path in (site.kept.parents[2] / "backups").iterdir()]
    return sorted(name.partition(".")[2] for name in names) == ["db.zst.age", "json", "recovery.tar.zst.age"]


def raise_an_alarm(simulation):
    simulation.site.alarms = [{"memberID": 1, "alarm": ALARMS["NOSPACE"]}]


def back_up_during_an_alarm(simulation):
    raise_an_alarm(simulation)
    back_up(simulation)


def back_up_and_stop_by_hand(simulation):
    back_up(simulation)
    machine = simulation.site.machines["cp-1"]
    for name in ("kube-apiserver", "etcd"):
        machine.stop_component(name)
        machine.etcd.moved_by_hand[name] = machine.manifests.pop(name)


def back_up_and_upgrade(simulation):
    simulation.run("etcd backup --to ./backups")
    simulation.site.revision = LATER_REVISION
    simulation.run("upgrade apply --to 1.37 --yes")


def back_up_with_recipients_in_the_settings(simulation):
    back_up(simulation)
    simulation.use_settings(f"backup:\n  recipients: [{IDENTITY.to_public()}]\n")


def is_restored_without_a_plain_copy(site):
    return is_restored(site) and [path.suffixes for path in site.kept.rglob("*-before.db*")] == [
        [".db", ".zst", ".age"]
    ]


def restore(simulation):
    back_up(simulation)
    simulation.run(RESTORE)


def data_of(site):
    return {machine.etcd.live.token for machine in site.planes()}


def is_restored(site):
    """Clients that have seen a revision get no events from a lower one."""
    [token] = data_of(site)
    old_data_kept = all(machine.etcd.old.token == "original" for machine in site.planes())
    return token.startswith("restored-") and old_data_kept and site.revision > LATER_REVISION and not site.alarms


def is_restored_to_a_new_path(site):
    paths = {machine.data_dir for machine in site.planes()}
    return is_restored(site) and paths == {"/var/lib/etcd-from-backup"} and "etcd-from-backup" in site.stored


def has_its_old_data(site):
    [token] = data_of(site)
    return token.endswith("-back") and all(m.etcd.discarded.revision < site.revision for m in site.planes())


def has_one_copy_of_the_data(site):
    return not any(machine.etcd.old or machine.etcd.staged for machine in site.planes())


def is_defragmented_without_an_alarm(site):
    return not site.alarms and all(machine.etcd.defragmented_at for machine in site.planes())


def use_local_etcd(simulation):
    simulation.site.stored += "etcd:\n  local:\n    dataDir: /var/lib/etcd\n"
    back_up(simulation)


def damage_a_member(simulation):
    machine = simulation.site.machines["cp-3"]
    machine.stop_component("etcd")
    machine.etcd.damaged = True


def damage_a_member_that_is_a_service(simulation):
    for machine in simulation.site.planes():
        machine.units.replace_static_pods("etcd")
    damage_a_member(simulation)


def lose_a_disk(simulation):
    simulation.site.machines["cp-3"].etcd.lose_disk()


def replace_a_member(simulation):
    damage_a_member(simulation)
    simulation.run(REPLACE_MEMBER)


def has_a_new_member(site):
    etcd = site.machines["cp-3"].etcd
    return etcd.member_id in site.members and 3 not in site.members and etcd.old is not None


def has_its_damaged_member(site):
    machine = site.machines["cp-3"]
    return machine.etcd.damaged and 3 in site.members and not machine.etcd.aside


def lose_the_control_plane(simulation):
    key = simulation.home / "key.txt"
    key.touch(mode=0o600)
    key.write_text(f"{IDENTITY}\n")
    simulation.run(FULL_BACKUP)
    simulation.site.revision = LATER_REVISION
    simulation.site.machines["cp-1"].wipe()


def is_rebuilt(site):
    return site.serves() and site.revision > LATER_REVISION and "ended" in site.machines["cp-1"].rebuild.progress


OPERATIONS = {
    "backup": Operation("etcd backup", lambda site: len(list(site.kept.glob("*.json"))) == 1),
    "scheduled backup": Operation(
        f"{FULL_BACKUP} --drill --keep last=1 --scheduled",
        has_one_backup_with_a_recovery_set,
        take_backups_and_kill_one,
    ),
    "restore": Operation(RESTORE, is_restored, back_up, site=THREE),
    "restore of an alarm": Operation(RESTORE, is_restored, back_up_during_an_alarm, site=THREE),
    "restore with recipients": Operation(
        RESTORE, is_restored_without_a_plain_copy, back_up_with_recipients_in_the_settings
    ),
    "restore to a new path": Operation(
        f"{RESTORE} --data-dir-mode new-path", is_restored_to_a_new_path, use_local_etcd
    ),
    "restore after a manual stop": Operation(RESTORE, is_restored, back_up_and_stop_by_hand),
    "restore after an upgrade": Operation(f"{RESTORE} --from ./backups", is_restored, back_up_and_upgrade, NEW, ONE),
    "undo of a restore": Operation(UNDO, has_its_old_data, restore, site=THREE),
    "undo of a snapshot": Operation(UNDO, has_no_snapshot_on_a_host, killed(RESTORE, after="save", first=back_up)),
    "cleanup of a superseded restore": Operation(
        "undo {run} --abandon --yes", lambda site: not site.machines["cp-1"].etcd.staged, supersede_a_restore
    ),
    "cleanup of a restore": Operation("etcd cleanup {run} --yes", has_one_copy_of_the_data, restore),
    "disarm": Operation("etcd disarm --yes", is_defragmented_without_an_alarm, raise_an_alarm, site=THREE),
    "member replacement": Operation(REPLACE_MEMBER, has_a_new_member, damage_a_member, site=THREE),
    "replacement of a stray member": Operation(REPLACE_MEMBER, has_a_new_member, lose_a_disk, site=THREE),
    "replacement of a service's member": Operation(
        REPLACE_MEMBER, has_a_new_member, damage_a_member_that_is_a_service, site=THREE
    ),
    "undo of a member replacement": Operation(
        UNDO,
        has_its_damaged_member,
        killed(REPLACE_MEMBER, after="set_data_aside", first=damage_a_member),
        site=THREE,
        healthy=False,
    ),
    "cleanup of a member replacement": Operation(
        "etcd cleanup {run} --yes", has_one_copy_of_the_data, replace_a_member, site=THREE
    ),
    "rebuild": Operation(REBUILD, is_rebuilt, lose_the_control_plane),
    "undo of a rebuild": Operation(
        UNDO,
        lambda site: site.machines["cp-1"].joining.clean,
        killed(REBUILD, after="restore_data", first=lose_the_control_plane),
        healthy=False,
    ),
}
