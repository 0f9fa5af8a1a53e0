"""Choose a context of the kubeconfig as kubectl does."""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from orchestrator.errors import ApiUnreachable, BadUsage, OrchestratorError
from orchestrator.formats.addresses import join_host_port
from orchestrator.local.paths import is_file
from orchestrator.messages.spelling import closest
lazy from orchestrator.kube import kubeconfig_file
lazy from orchestrator.kube.kubeconfig_file import Cluster, User

if TYPE_CHECKING:
    from orchestrator.kube.kubeconfig_file import Context, KubeconfigFile

#: The credentials of a pod. Source: client-go `rest/config.go`, InClusterConfig.
SERVICE_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
#: The name of a temporary kubeconfig that only sets `current-context`. Hooks get `KUBECONFIG=THIS_FILE:USERS_FILES`, so
#: that their commands use the run's context. One of those commands may be orchestrator itself.
CONTEXT_FILE = "orchestrator-context"


@dataclass(frozen=True, slots=True)
class Choice:
    """The chosen context."""

    files: tuple[Path, ...]  # the existing kubeconfig files, in order; empty inside a pod
    context: str  # the name of the context; "" inside a pod
    cluster: str  # the name of its cluster
    user: str  # the name of its user
    auto_renews_credentials: bool = False  # a plugin or, inside a pod, the kubelet renews the credentials
    cluster_entry: Cluster | None = field(default=None, repr=False)  # the entry of the cluster; None without one
    user_entry: User | None = field(default=None, repr=False)  # the entry of the user; None without one
    namespace: str = ""  # the default namespace; "" if the context sets none


@dataclass(frozen=True, slots=True)
class RequestOptions:
    """kubectl's `--as`, `--as-group`, `--as-uid` and `--request-timeout`."""

    as_user: str = ""  # replaces the impersonation of the kubeconfig
    as_groups: tuple[str, ...] = ()
    as_uid: str = ""
    timeout_s: float = 0.0  # 0: each kind of request has its own limit


def files(kubeconfig: str | None) -> tuple[Path, ...]:
    """Return the paths of the kubeconfig files by precedence, whether or not they exist."""
    # Source: kubectl uses the first of: `--kubeconfig` (one file), `$KUBECONFIG` (a list of files), `~/.kube/config`.
    if kubeconfig:
        # A hook may pass `--kubeconfig "$KUBECONFIG"`, which is a list that starts with CONTEXT_FILE.
        is_list_from_hook = f"/{CONTEXT_FILE}{os.pathsep}" in kubeconfig
        return _split_paths(kubeconfig) if is_list_from_hook else (Path(kubeconfig).expanduser(),)
    if path_list := os.environ.get("KUBECONFIG"):
        return _split_paths(path_list)
    return (Path.home() / ".kube" / "config",)


def _split_paths(path_list: str) -> tuple[Path, ...]:
    # Like kubectl, do not expand `~`. Otherwise a file that kubectl ignores could select a different cluster.
    return tuple(Path(path) for path in dict.fromkeys(path_list.split(os.pathsep)) if path)


def contexts(kubeconfig: str | None) -> tuple[str, ...]:
    """Return the names of all contexts, sorted; empty without a kubeconfig."""
    return tuple(sorted(_merge_contexts(_read(files(kubeconfig)).values())))


def choose(kubeconfig: str | None, context: str | None) -> Choice:
    """Return the context with that name, or the current one."""
    # Source: client-go `clientcmd`: of several files, the first that sets a value wins. This includes
    # `current-context`.
    search_paths = files(kubeconfig)
    files_by_path = _read(search_paths)
    if kubeconfig and not files_by_path:
        raise BadUsage(f"kubeconfig {search_paths[0]} does not exist", remedy="pass an existing file to --kubeconfig")
    if not any(file.current_context or _has_entries(file) for file in files_by_path.values()):
        in_cluster = _in_cluster_choice()
        if in_cluster is None:
            raise _no_kubeconfig_error(search_paths, existing_paths=list(files_by_path))
        if context and context != in_cluster.cluster:
            raise BadUsage(
                f"context {context!r} not found: this pod has no kubeconfig",
                remedy="pass --kubeconfig, or omit --context to use the cluster of this pod",
            )
        return in_cluster
    contexts_by_name = _merge_contexts(files_by_path.values())
    name = context or next((file.current_context for file in files_by_path.values() if file.current_context), "")
    if not name:
        raise BadUsage(
            "the kubeconfig has no current context", remedy=f"pass --context, one of: {_format_names(contexts_by_name)}"
        )
    if name not in contexts_by_name:
        similar = closest(name, contexts_by_name)
        hint = f"did you mean {similar}? " if similar else ""
        searched = ", ".join(str(p) for p in files_by_path)
        raise BadUsage(
            f"context {name!r} not found in {searched}",
            remedy=f"{hint}pass --context, one of: {_format_names(contexts_by_name)}",
        )
    choice = _resolve_context(_without_context_override(files_by_path), name, contexts_by_name[name])
    _refuse_shadowed_cluster(files_by_path, choice)
    return choice


def reload(choice: Choice) -> Choice:
    """Read the context from its files again: the user may have logged in since."""
    files_by_path = _read(choice.files)
    context = _merge_contexts(files_by_path.values()).get(choice.context)
    return choice if context is None else _resolve_context(files_by_path, choice.context, context)


def is_only_context(choice: Choice) -> bool:
    """Return whether the kubeconfig is one file that selects this context, and has no other to switch to."""
    if len(choice.files) != 1 or not is_file(choice.files[0]):
        return False
    try:
        parsed_files = _read(choice.files).values()
    except OrchestratorError:  # it was damaged during the run; a notification must still be sent
        return False
    return any(file.current_context == choice.context and len(file.contexts) == 1 for file in parsed_files)


def context_override(choice: Choice, file: Path) -> tuple[str, str]:
    """Return the content of `file`, and the value of KUBECONFIG, with which other programs use this context."""
    # Source: kubectl, "Merging kubeconfig files": the first file that sets `current-context` wins.
    content = json.dumps({"apiVersion": "v1", "kind": "Config", "current-context": choice.context})
    # Inside a pod there are no files, and KUBECONFIG stays empty.
    paths = [file, *(each.absolute() for each in choice.files)] if choice.files else []
    return content, os.pathsep.join(map(str, paths))


def selection_hint(files: Sequence[str], context: str) -> str:
    """Return the hint on how to select this context of these files. Both are empty inside a pod."""
    if not files:
        return "run it where the run was started, in a pod of that cluster"
    if len(files) == 1:
        return f"pass --kubeconfig {files[0]} --context {context}"
    return f"set KUBECONFIG={':'.join(files)} and pass --context {context}"


def _has_entries(file: KubeconfigFile) -> bool:
    return bool(file.clusters or file.users or file.contexts)


def _without_context_override(files_by_path: dict[Path, KubeconfigFile]) -> dict[Path, KubeconfigFile]:
    """Drop the temporary `CONTEXT_FILE`, so that journals, schedules and hints do not refer to it after it is deleted.

    Keep it if a script has added entries to it, which the context may need.
    """
    return {path: file for path, file in files_by_path.items() if path.name != CONTEXT_FILE or _has_entries(file)}


def _resolve_context(files_by_path: dict[Path, KubeconfigFile], name: str, context: Context) -> Choice:
    clusters = (entry for file in files_by_path.values() for entry in file.clusters)
    users = (entry for file in files_by_path.values() for entry in file.users)
    cluster_entry = next((entry.cluster for entry in clusters if entry.name == context.cluster), None)
    user_entry = next((entry.user for entry in users if entry.name == context.user), None)
    renews = bool(user_entry and user_entry.plugin)
    return Choice(
        files=tuple(files_by_path),
        context=name,
        cluster=context.cluster,
        user=context.user,
        auto_renews_credentials=renews,
        cluster_entry=cluster_entry,
        user_entry=user_entry,
        namespace=context.namespace,
    )


def _refuse_shadowed_cluster(files_by_path: dict[Path, KubeconfigFile], choice: Choice) -> None:
    """Raise BadUsage if an earlier file shadows the context's cluster with a different cluster of the same name."""
    # Source: kubeadm, `kubeconfig.go`: each cluster is called `kubernetes`, each context `kubernetes-admin@kubernetes`.
    # kubectl silently uses the first file's cluster for all of them.
    merged_cluster = choice.cluster_entry
    if merged_cluster is None:
        return
    files_with_context = [path for path, file in files_by_path.items() if _has_context(file, choice.context)]
    for path in files_with_context:
        own_cluster = _cluster_of_context(files_by_path[path], choice.context)
        if not own_cluster or _same_cluster(own_cluster, merged_cluster):
            continue
        shadowing_file = _first_file_with_cluster(files_by_path, choice.cluster)
        alternatives = [f"--kubeconfig {each} --context {choice.context}" for each in files_with_context]
        raise BadUsage(
            f"context {choice.context} is ambiguous: its cluster is {own_cluster.server} in {path}, but "
            f"{shadowing_file} comes first in KUBECONFIG and defines cluster {choice.cluster} as "
            f"{merged_cluster.server}",
            remedy=f"use one file: {' or '.join(alternatives)}",
        )


def _has_context(file: KubeconfigFile, name: str) -> bool:
    return any(entry.name == name for entry in file.contexts)


def _cluster_of_context(file: KubeconfigFile, context_name: str) -> Cluster | None:
    """Return the cluster that the context would have if this were the only file."""
    return _find_cluster(file, _merge_contexts([file])[context_name].cluster)


def _first_file_with_cluster(files_by_path: dict[Path, KubeconfigFile], name: str) -> Path:
    return next(path for path, file in files_by_path.items() if _find_cluster(file, name))


def _find_cluster(file: KubeconfigFile, name: str) -> Cluster | None:
    return next((entry.cluster for entry in file.clusters if entry.name == name), None)


def _same_cluster(one: Cluster, other: Cluster) -> bool:
    """Return whether two entries refer to the same cluster, possibly at different addresses."""
    if one.server == other.server:
        return True
    ca = _read_ca(one)
    return bool(ca) and ca == _read_ca(other)


def _read_ca(cluster: Cluster) -> bytes:
    with contextlib.suppress(OSError):
        return cluster.certificate_authority_data or Path(cluster.certificate_authority).read_bytes()
    return b""


def _in_cluster_choice() -> Choice | None:
    """Return the cluster of this pod; None outside a pod."""
    if host := os.environ.get("KUBERNETES_SERVICE_HOST"):
        address = join_host_port(host, os.environ.get("KUBERNETES_SERVICE_PORT", "443"))
        cluster = Cluster(server=f"https://{address}", certificate_authority=str(SERVICE_ACCOUNT / "ca.crt"))
        user_entry = User(token_file=str(SERVICE_ACCOUNT / "token"))
        return Choice(
            files=(),
            context="",
            cluster="in-cluster",
            user="service account",
            auto_renews_credentials=True,
            cluster_entry=cluster,
            user_entry=user_entry,
        )
    return None


def _no_kubeconfig_error(search_paths: Sequence[Path], existing_paths: Sequence[Path]) -> ApiUnreachable:
    empty = f"the kubeconfig {', '.join(map(str, existing_paths))} is empty"
    missing = f"no kubeconfig found ({', '.join(map(str, search_paths)) or 'KUBECONFIG lists no file'})"
    hint = "; use $HOME instead of ~ in KUBECONFIG" if any(str(path).startswith("~") for path in search_paths) else ""
    return ApiUnreachable(
        f"no cluster: {empty if existing_paths else missing}",
        remedy=f"set KUBECONFIG or pass --kubeconfig{hint}",
    )


def _format_names(contexts_by_name: dict[str, Context]) -> str:
    return ", ".join(sorted(contexts_by_name)) or "none"


def _read(paths: Iterable[Path]) -> dict[Path, KubeconfigFile]:
    return {path: file for path in paths if (file := kubeconfig_file.read(path))}


def _merge_contexts(parsed_files: Iterable[KubeconfigFile]) -> dict[str, Context]:
    contexts_by_name: dict[str, Context] = {}
    for file in parsed_files:
        for entry in file.contexts:
            contexts_by_name.setdefault(entry.name, entry.context)
    return contexts_by_name
