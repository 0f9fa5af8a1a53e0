"""What the hosts of a `FakeSite` answer and do in a rollback."""

import copy

import yaml

from orchestrator.cluster.facts.kubeadm import DEFAULT_ETCD_DATA_DIR
from orchestrator.commands.upgrade.known_flags import ASK_ABOUT_FLAGS
from orchestrator.commands.upgrade.rollback.settings import READ_MANIFESTS
from orchestrator.commands.upgrade.rollback.steps import generated_manifest_path, rollback_directory
from tests.fakes.services import section

#: The older binaries know every flag but this one, and only this feature gate.
NEW_FLAG, OLD_GATE = "--new-in-this-version", "Old"


def rollback_answers(machine, words):
    """For `site_answers.answer`."""

    def manifests():
        backups = [path for path in words if "/kubeadm-backup-manifests-" in path]
        before = copy.copy(machine)
        before.emulates, before.manifests = {}, dict(_copied(machine, path) for path in backups)
        before.data_dir = DEFAULT_ETCD_DATA_DIR  # as kubeadm wrote it
        before.server_flags = _old_flags(machine)
        parts = [section("copy", name, text=before.manifest(name)) for name in before.manifests]
        parts += [section("current", name, text=machine.manifest(name)) for name in machine.manifests]
        return "".join([*parts, section("images", text="\n".join(machine.images))])

    def flags():
        new_gates = [word for word in words if word.startswith("--feature-gates=") and f"{OLD_GATE}=" not in word]
        unknown = [word for word in words if word == NEW_FLAG or word in new_gates]
        return section("help", text="--feature-gates") + "".join(section("unknown", word) for word in unknown)

    return {READ_MANIFESTS: manifests, ASK_ABOUT_FLAGS: flags}


def _old_flags(machine):
    return machine.server_flags if machine.copied_server_flags is None else machine.copied_server_flags


def _copied(machine, path):
    """Return the component and the version of one of kubeadm's copies."""
    when, _, file = path.partition("kubeadm-backup-manifests-")[2].partition("/")
    name = file.removesuffix(".yaml")
    return name, next(versions[name] for at, versions, _ in machine.kept if at == when)


def restore_static_pods(machine, plan, given):
    """Do what `restore_static_pods.sh` does, except that etcd always keeps its data."""
    present = (dict(machine.manifests), dict(machine.emulates), machine.server_flags)
    if given[0] in machine.replaced_manifests:
        manifests, machine.emulates, machine.server_flags = machine.replaced_manifests[given[0]]
        names = [name for name, version in manifests.items() if machine.manifests[name] != version]
        machine.manifests = dict(manifests)
    else:
        names = [_restore(machine, plan, path) for path in given]
    machine.replaced_manifests.setdefault(rollback_directory(plan), present)
    machine.gone(names, 0.0, 4.0)
    yield 4.0
    machine.components = dict(machine.manifests)
    machine.site.rules.look()
    return 0


def _restore(machine, plan, path):
    name = path.rpartition("/")[2].removesuffix(".yaml")
    if kept := machine.files.get(generated_manifest_path(plan, name)):
        container = yaml.safe_load(kept)["spec"]["containers"][0]
        version, flags = container["image"].rpartition(":")[2].removeprefix("v"), tuple(container["command"][2:])
    else:
        version, flags = _copied(machine, path)[1], _old_flags(machine)
    machine.manifests[name] = version
    machine.emulates.pop(name, None)
    if name == "kube-apiserver":
        machine.server_flags = flags
    return name


def keep_backups(*machines):
    """Give control plane nodes the backups that kubeadm makes when it upgrades them and their etcd."""
    for machine in machines:
        machine.kept.append((f"2026-11-23-10-00-{len(machine.kept):02}", dict(machine.manifests), True))


def keep_copies_of_manifests(machine):
    """Allow a rollback to the present version, as kubeadm's backups do if an upgrade leaves etcd as it is."""
    copies = {name: version for name, version in machine.manifests.items() if name != "etcd"}
    machine.kept.append(("2026-11-23-10-00-00", copies, False))
