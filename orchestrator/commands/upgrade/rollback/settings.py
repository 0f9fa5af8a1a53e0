"""Read the settings that a rollback would keep or drop, and check that the older version can start with them.

Settings are the flags, volumes and other fields of a static pod's manifest, apart from its image.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from posixpath import basename
from textwrap import dedent

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.facts.kubeadm import BACKUPS
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.known_flags import unknown_settings
from orchestrator.commands.upgrade.rollback import manifests
from orchestrator.commands.upgrade.rollback.manifests import OlderManifest
from orchestrator.commands.upgrade.rollback.original_steps import Originals
from orchestrator.errors import Refused
from orchestrator.kube.versions import Version
from orchestrator.maintenance.kubeadm.edits import comparison_steps
from orchestrator.maintenance.preflight import (
    Check,
    Finding,
    Severity,
)
from orchestrator.messages import suggest
from orchestrator.shell import script

READ_MANIFESTS = define("rollback-manifests", script(__file__, "read_manifests.sh"), 30.0)

INVALID_MANIFEST = Check(
    "InvalidManifest", Severity.FORBIDDEN, "a static pod's manifest is invalid, so a rollback cannot keep its settings"
)
CHANGED_SETTINGS = Check(
    "ChangedSettings",
    Severity.FORBIDDEN,
    "the API server is down, and settings that changed since the upgrade may be the cause; "
    "[choose the settings](../how-to/rollback.md#choose-the-settings)",
)
OLD_SETTINGS_UNKNOWN = Check(
    "OldSettingsUnknown", Severity.FORBIDDEN, "`--old-settings` needs kubeadm's backup of a manifest, which is missing"
)
UNKNOWN_FLAGS = Check(
    "UnknownFlags",
    Severity.ERROR,
    "the older version lacks a flag, feature gate or admission plugin that a rollback keeps; values are not checked",
)


@dataclass(frozen=True, slots=True)
class SettingsChoice:
    """What the user asked a rollback to do with settings."""

    requested_keep: bool | None = None  # None: keep them, unless they may be why the API server is down
    accept: Collection[str] = ()
    node: str = ""  # as typed; "" for a whole trial

    def command(self, flag: str) -> suggest.Suggestion:
        """Return the typed command with `--keep-settings` or `--old-settings`."""
        args = (self.node, flag) if self.node else (flag,)
        return suggest.orchestrator("upgrade rollback", *args).keeping_options()

    @property
    def keeps(self) -> bool:
        """Whether the older version keeps the current settings."""
        return self.requested_keep is not False


@dataclass(frozen=True, slots=True)
class NodeManifests:
    """The manifests of a control plane node that is being rolled back, by component."""

    node: str
    version: Version  # of Kubernetes, after the rollback
    components_to_roll_back: tuple[str, ...]
    current: Mapping[str, str]
    backups: Mapping[str, str]  # the manifests that kubeadm saved during the upgrade
    images: frozenset[str]  # on the host; empty if they cannot be listed
    originals: Originals

    def check_valid(self) -> Iterator[Finding]:
        """Report the manifests whose settings cannot be kept."""
        for name in self._present():
            try:
                self._older_manifest(name)
            except ValueError as err:
                yield INVALID_MANIFEST.finding(
                    self.node,
                    f"cannot keep the settings of {name}.yaml: {err}",
                    "fix the manifest, or use kubeadm's backup unchanged:\n"
                    f"{suggest.orchestrator('upgrade rollback', self.node, '--old-settings')}",
                )

    def manifests_to_generate(self) -> dict[str, OlderManifest]:
        """Return old-version manifests with the current settings, where settings changed or the backup is missing.

        Raise Refused if a manifest is invalid.
        """
        if invalid := next(self.check_valid(), None):
            raise Refused(f"{self.node}: {invalid.text}", remedy=invalid.remedy)
        older_manifests = {name: self._older_manifest(name) for name in self._present()}
        return {name: older for name, older in older_manifests.items() if older.changes or name not in self.backups}

    def _present(self) -> list[str]:
        return [name for name in self.components_to_roll_back if name in self.current]

    def _older_manifest(self, name: str) -> OlderManifest:
        """Return a component's manifest with the older version and the current settings."""
        if name in self.backups:
            overwritten = self.originals.overwritten_in(Manifest(name, self.backups[name]))
            return manifests.with_current_settings(self.current[name], self.backups[name], overwritten)
        return manifests.from_current_manifest(self.current[name], self.version)

    def missing_images(self) -> list[str]:
        """Return the images of kubeadm's backups that the host is known not to have."""
        wanted = (Manifest(name, text).image for name, text in self.backups.items())
        return [image for image in wanted if self.images and image not in self.images]

    def after_rollback(self, name: str, *, keep_settings: bool) -> str:
        """Return the text of a component's manifest after the rollback."""
        older_manifests = self.manifests_to_generate() if keep_settings else {}
        if name in older_manifests:
            return older_manifests[name].text
        return self.backups.get(name) or self.current.get(name, "")


def read_etcd_copy(reader: ClusterReader, node: str, *paths: str) -> Manifest:
    """Read the first of these backups of etcd.yaml that exists. Without one, the manifest is empty."""
    backups = sections(reader.ask(node, READ_MANIFESTS, *paths)).get("copy", [])
    return Manifest("etcd", backups[0].text if backups else "")


def read_manifests(
    reader: ClusterReader, node: str, version: Version, backup_paths: Sequence[str], without_backup: Sequence[str] = ()
) -> NodeManifests:
    """Read the current manifests, and kubeadm's backups of them. `without_backup` lists components that have none."""
    parts = sections(reader.ask(node, READ_MANIFESTS, *backup_paths))

    def manifests_under(heading: str) -> dict[str, str]:
        return {section.fields[0]: f"{section.text}\n" for section in parts.get(heading, ())}

    backup_texts = manifests_under("copy")
    requested = [basename(path).removesuffix(".yaml") for path in backup_paths]
    with_backup = [name for name in requested if name in backup_texts]
    return NodeManifests(
        node,
        version,
        components_to_roll_back=(*with_backup, *without_backup),
        current=manifests_under("current"),
        backups=backup_texts,
        images=frozenset(parts.text("images").split()),
        originals=Originals(version, comparison_steps.read_all(reader, node)),
    )


def check_settings(
    reader: ClusterReader, host: NodeManifests, choice: SettingsChoice, say: Callable[[str], None]
) -> Iterator[Finding]:
    """Show the settings that differ from before the upgrade, and report those that the rollback cannot use."""
    if not choice.keeps:
        if without_backup := [name for name in host.components_to_roll_back if name not in host.backups]:
            text = f"the old settings of {', '.join(without_backup)} are unknown: {BACKUPS} has no backup"
            yield OLD_SETTINGS_UNKNOWN.finding(host.node, text, choice.command("--keep-settings"))
        else:
            _announce_lost_changes(host, say)
        return
    older_manifests = host.manifests_to_generate()
    changes = _list_changes(older_manifests)
    user_has_chosen = choice.requested_keep is not None
    if changes and not user_has_chosen and _api_server_is_down(reader, host.node):
        yield CHANGED_SETTINGS.finding(
            host.node,
            "the API server is down, and these settings differ from before the upgrade. They may be the cause, or "
            "your data may need them",
            f"to change only the version: {choice.command('--keep-settings')}\n"
            f"to undo these changes too: {choice.command('--old-settings')}",
            detail=dedent(changes),
        )
    elif changes:
        say(f"{host.node} keeps these settings, which differ from before the upgrade:\n{changes}")
    if not UNKNOWN_FLAGS.is_accepted(choice.accept):  # running the older binaries can take long
        yield from _check_supported(reader, host, older_manifests, choice, say)


def _check_supported(
    reader: ClusterReader,
    host: NodeManifests,
    older_manifests: Mapping[str, OlderManifest],
    choice: SettingsChoice,
    say: Callable[[str], None],
) -> Iterator[Finding]:
    unknown = []
    for name, manifest in older_manifests.items():
        unknown += [f"{name}: {setting}" for setting in _unknown_to_older_binary(reader, host, name, manifest, say)]
    if unknown:
        yield UNKNOWN_FLAGS.finding(
            host.node,
            "the older version does not support these settings",
            f"remove them from /etc/kubernetes/manifests on {host.node}, or drop all changes:\n"
            f"{choice.command('--old-settings')}",
            detail="\n".join(unknown),
        )


def _api_server_is_down(reader: ClusterReader, node: str) -> bool:
    problem, _ = parse_api(reader.ask(node, queries.API, queries.CHECK_ONCE))
    return bool(problem)


def _announce_lost_changes(host: NodeManifests, say: Callable[[str], None]) -> None:
    if any(host.check_valid()):  # an invalid manifest cannot be compared, but the backup can still replace it
        changes = "  all changes to an invalid manifest"
    else:
        changes = _list_changes(host.manifests_to_generate())
    if changes:
        say(f"{host.node} loses these changes; the replaced manifests stay in {BACKUPS}:\n{changes}")


def _list_changes(older_manifests: Mapping[str, OlderManifest]) -> str:
    lines = []
    for name, manifest in older_manifests.items():
        if manifest.changes:
            lines += [f"  {name}", *(f"    {change}" for change in manifest.changes)]
    return "\n".join(lines)


def _unknown_to_older_binary(
    reader: ClusterReader, host: NodeManifests, name: str, manifest: OlderManifest, say: Callable[[str], None]
) -> list[str]:
    """Ask the older binary about the flags, feature gates and admission plugins that it did not run with."""
    # The older binary ran with kubeadm's backup, so it knows every name in that text.
    known_names = set(re.findall(r"[\w-]+", host.backups.get(name, "")))
    unknown = unknown_settings(reader, host.node, manifest.image, name, manifest.flags, known_names)
    if unknown is None:
        say(f"warning: {host.node}: cannot check the flags, because {manifest.image} cannot be run there")
    return unknown or []
