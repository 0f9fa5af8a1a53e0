"""Steps that carry manual edits through `kubeadm upgrade`: write patches before it, and check the result after it.

kubeadm rewrites its files in each upgrade, so a flag that somebody added to kube-apiserver.yaml by hand would be lost.
With `--keep-edits`, a patch repeats it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import msgspec

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext, Wait
from orchestrator.engine.plan import Blocked, Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.maintenance.kubeadm.edits import archive, patches, queries, survey
from orchestrator.maintenance.kubeadm.edits.settings import (
    KUBELET,
    Document,
    Edit,
    etcd_variable,
    setting_in,
    setting_name,
)
from orchestrator.maintenance.kubeadm.packages.steps import host_facts, target_version
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.text import count
from orchestrator.shell import invocation, script

SAVE_PATCHES = script(__file__, "save_patches.sh")


class KeptEdit(msgspec.Struct, frozen=True):
    """An edit as a plan stores it. Its value may be a secret, so it stays on the host."""

    target: str  # a static pod, the kubelet or an object
    path: tuple[str, ...]  # the keys that lead to the setting
    digest: str  # a hash of the value

    @classmethod
    def of(cls, edit: Edit) -> KeptEdit:
        return cls(edit.target, edit.path, edit.digest)

    def is_in(self, document: Document) -> bool:
        return setting_in(self.target, self.path, document).digest == self.digest

    def __str__(self) -> str:
        return f"{self.target} {setting_name(self.target, self.path)}"


@dataclass(frozen=True, slots=True)
class _Patches:
    """The patches that a node needs."""

    files: Mapping[str, str]
    saved: bool = False  # the node has exactly these
    changed: Sequence[str] = ()  # edits that no longer have the value that the plan showed
    dropped: Sequence[str] = ()  # edits that kubeadm would drop in spite of the patches


class WritePatches(Converge):
    """Write the patches for the next `kubeadm upgrade`: the user's own, and those that repeat manual edits.

    They depend on what the new kubeadm writes, so this step follows its installation.
    """

    name = "kubeadm.patches"
    label = "write kubeadm patches"

    class Params(StepParams, frozen=True):
        """What the patches have to contain."""

        version: str
        install_step_id: str = msgspec.field(name="kubeadm")  # the ID of the step that installs kubeadm
        edits: tuple[KeptEdit, ...] = ()
        directory: str = ""  # of the user's own patches
        etcd_flags: tuple[str, ...] = ()  # flags that etcd gets in addition, such as `--name=value`

    class Facts(StepFacts, frozen=True, kw_only=True):
        kubeadm: str = ""  # the installed version
        saved: bool = False  # the node has exactly the needed patches
        changed: list[str] = []  # edits that no longer have the value that the plan showed
        dropped: list[str] = []  # edits that kubeadm would drop in spite of the patches

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        installed = host_facts(reader, step.node).kubeadm
        if installed != target_version(step):
            return self.Facts(kubeadm=str(installed or ""))
        needed = _needed_patches(reader, step)
        return self.Facts(
            kubeadm=str(installed), saved=needed.saved, changed=[*needed.changed], dropped=[*needed.dropped]
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Blocked before kubeadm changes anything, if it would not keep an edit."""
        version = str(target_version(step))
        edits = step.params.edits
        work = f"keep {count(len(edits), 'manual edit')}" if edits else f"set etcd's {names(step.params.etcd_flags)}"
        if facts.kubeadm != version:
            why = f"{step.node}: cannot write patches for {version}: kubeadm is {facts.kubeadm or 'not installed'}"
            return Blocked(
                why,
                f"resume the run to install kubeadm {version}",
                unblocked_by=step.params.install_step_id,
                preview_reason=work,
            )
        patches_flag = ("--patches", step.params.directory) if step.params.directory else ()
        plan_again = suggest.orchestrator("upgrade plan --keep-edits --to", version.removeprefix("v"), *patches_flag)
        if facts.changed:
            return Blocked(
                f"{step.node}: these settings have changed since the upgrade was planned: {names(facts.changed)}",
                f"change them back and resume, or plan the rest of the upgrade again: {plan_again}",
            )
        if facts.dropped:
            return Blocked(
                f"{step.node}: kubeadm {version} would not keep {names(facts.dropped)}",
                f"remove these edits, then plan the rest of the upgrade again: {plan_again}",
            )
        return Done(f"the patches are in {patches.SAVED_PATCH_DIR}") if facts.saved else Needed(work)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        packed = archive.pack(_needed_patches(writer, step).files)
        run.guard()
        argv = invocation(SAVE_PATCHES, directory=patches.SAVED_PATCH_DIR)
        run_command(writer, step.node, argv, timeout_s=30.0, stdin=packed, remedy=f"check the disk of {step.node}")


def _needed_patches(reader: ClusterReader, step: Step[WritePatches.Params]) -> _Patches:
    params = step.params
    node_files = queries.read_files(reader, step.node, params.directory)
    documents = survey.read_documents(reader, step.node, node_files, (edit.target for edit in params.edits))
    if changed := list(_edits_not_matching(params.edits, documents)):
        return _Patches(files={}, changed=changed)

    # The plan only has digests, so the values come from the node.
    manual_edits = [setting_in(edit.target, edit.path, documents[edit.target]) for edit in params.edits]
    patched_targets = {edit.target for edit in manual_edits if patches.has_patch_target(edit.target)}
    if not params.etcd_flags and patched_targets <= {KUBELET}:
        # The kubelet gets a merge patch, which does not depend on what kubeadm would write.
        patch_files = patches.patch_files(manual_edits, planned={}, user_patches=node_files.user_patches)
        return _Patches(patch_files, saved=patch_files == node_files.saved_patches)
    new_kubeadm = survey.kubeadm_of(reader, step.node, str(target_version(step)), node_files)
    return _build_and_try_patches(new_kubeadm, node_files, manual_edits, params.etcd_flags)


def _build_and_try_patches(
    kubeadm: queries.Kubeadm, node_files: queries.NodeFiles, manual_edits: list[Edit], etcd_flags: Iterable[str]
) -> _Patches:
    """Build patches that add the edits to kubeadm's output. Then render it with them, to find dropped edits."""
    flag_edits = [_etcd_flag_as_edit(flag) for flag in etcd_flags]
    targets = dict.fromkeys(edit.target for edit in manual_edits + flag_edits)
    unedited = kubeadm.render(targets, node_files.user_patches)
    # etcd exits if it gets both a flag and the equivalent environment variable.
    safe_flags = [edit for edit in flag_edits if not _is_set_by_variable(edit.flag, manual_edits, unedited["etcd"])]

    all_edits = manual_edits + safe_flags
    patch_files = patches.patch_files(all_edits, unedited, node_files.user_patches)
    _, dropped = survey.render_with_patches(kubeadm, all_edits, patch_files)
    is_on_node = patch_files == node_files.saved_patches
    return _Patches(patch_files, saved=is_on_node, dropped=[str(KeptEdit.of(edit)) for edit in dropped])


def _etcd_flag_as_edit(flag: str) -> Edit:
    name, _, value = flag.partition("=")
    return Edit("etcd", path=(name,), value=[value])


def _is_set_by_variable(flag: str, manual_edits: Iterable[Edit], unedited_manifest: Document) -> bool:
    """Return whether the new etcd will have the flag's variable, from a manual edit or from kubeadm."""
    path = etcd_variable(flag)
    for edit in manual_edits:
        if edit.path == path:
            return edit.value is not None
    return setting_in("etcd", path, unedited_manifest).value is not None


def _edits_not_matching(edits: Iterable[KeptEdit], documents: Mapping[str, Document]) -> Iterator[str]:
    for edit in edits:
        document = documents.get(edit.target)
        if document is None or not edit.is_in(document):
            yield str(edit)


class VerifyEdits(Wait):
    """Check that what kubeadm has written still has the edits. Health checks then wait until the pods match it."""

    name = "kubeadm.edits"
    label = "verify manual edits"
    progress_label = "verifying the manual edits on"

    class Params(StepParams, frozen=True):
        """The edits of the node, and of the addons."""

        edits: tuple[KeptEdit, ...]

    class Facts(StepFacts, frozen=True, kw_only=True):
        missing: list[str] = []
        unread: list[str] = []  # targets that could not be read

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        targets = {edit.target for edit in step.params.edits}
        documents = survey.read_documents(reader, step.node, queries.read_files(reader, step.node), targets)
        readable = [edit for edit in step.params.edits if edit.target in documents]
        return self.Facts(
            missing=list(_edits_not_matching(readable, documents)), unread=sorted(targets - documents.keys())
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        edits = count(len(step.params.edits), "manual edit")
        if not history.has_started:  # kubeadm has not run yet
            return Needed(f"verify {edits}")
        if facts.missing:
            return Blocked(
                f"{step.node}: kubeadm did not keep these edits: {names(facts.missing)}",
                f"their values are in {patches.SAVED_PATCH_DIR} on {step.node}; repeat the edits, then resume",
            )
        return Needed(f"cannot read {names(facts.unread)}") if facts.unread else Done(f"kubeadm kept {edits}")
