"""Read one kubeconfig file as kubectl does. The files that it refers to are not read here.

Source: client-go `tools/clientcmd/api/v1/types.go` and `loader.go`: paths are relative to the kubeconfig; unknown
fields are ignored.
"""

from __future__ import annotations

import functools
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import yaml

from orchestrator.errors import BadUsage
from orchestrator.formats.decoding import convert
from orchestrator.formats.yaml_loader import SAFE_LOADER
from orchestrator.local.paths import is_file

#: Enough for thousands of clusters with embedded certificates.
MAX_BYTES = 64 << 20
#: How many values aliases may add to a file. Nested aliases grow exponentially.
MAX_ALIASED_VALUES = 200_000


class _TooManyAliases(Exception):
    """The aliases of a file expand beyond the limit."""


class _Kebab(msgspec.Struct, rename="kebab"):
    """Base of the types whose fields have the names of kubectl's flags."""


class Cluster(_Kebab):
    server: str = ""
    tls_server_name: str = ""
    insecure_skip_tls_verify: bool = False
    certificate_authority: str = ""
    certificate_authority_data: bytes = b""
    proxy_url: str = ""
    disable_compression: bool = False
    extensions: list[dict[str, Any]] = []


class Variable(msgspec.Struct):
    name: str
    value: str = ""


class Plugin(msgspec.Struct, rename="camel"):
    command: str = ""
    args: list[str] = []
    env: list[Variable] = []
    api_version: str = ""
    install_hint: str = ""
    provide_cluster_info: bool = False
    interactive_mode: str = ""


class Provider(msgspec.Struct):
    """An `auth-provider`, the predecessor of credential plugins."""

    name: str = ""
    config: dict[str, str] = {}


class User(_Kebab):
    """The credentials of a user. They are never shown."""

    client_certificate: str = ""
    client_certificate_data: bytes = b""
    client_key: str = ""
    client_key_data: bytes = b""
    token: str = ""
    token_file: str = msgspec.field(default="", name="tokenFile")
    username: str = ""
    password: str = ""
    auth_provider: Provider | None = None
    plugin: Plugin | None = msgspec.field(default=None, name="exec")
    as_user: str = msgspec.field(default="", name="as")
    as_uid: str = ""
    as_groups: list[str] = []
    as_user_extra: dict[str, list[str]] = {}


class Context(msgspec.Struct):
    cluster: str = ""
    user: str = ""
    namespace: str = ""


class NamedCluster(msgspec.Struct):
    name: str
    cluster: Cluster = msgspec.field(default_factory=Cluster)


class NamedUser(msgspec.Struct):
    name: str
    user: User | None = None


class NamedContext(msgspec.Struct):
    name: str
    context: Context = msgspec.field(default_factory=Context)


class KubeconfigFile(_Kebab):
    kind: str = "Config"
    current_context: str = ""
    clusters: list[NamedCluster] = []
    users: list[NamedUser] = []
    contexts: list[NamedContext] = []


def read(path: Path) -> KubeconfigFile | None:
    """Read a file; None if it does not exist."""
    try:
        content = _read_limited(path) if is_file(path) else _read_pipe(path)
    except FileNotFoundError:
        return None
    except OSError as err:
        raise _unreadable(path, err.strerror or type(err).__name__) from err
    return _parse(path, path.absolute().parent, content)


@functools.lru_cache(maxsize=256)
def _parse(path: Path, directory: Path, content: bytes) -> KubeconfigFile:
    """Parse the content of a file. It is cached, because a fleet reads its kubeconfig once for each cluster."""
    try:
        raw = _normalize(_load_yaml(content)) or {}
        file = convert(raw, KubeconfigFile, strict=False)
    except yaml.MarkedYAMLError as err:
        line = err.problem_mark.line + 1 if err.problem_mark else "unknown"
        problem = (err.problem or "").partition("'")[0].rstrip()  # the quoted part may be a password starting with !
        raise _unreadable(path, f"invalid YAML in line {line}: {problem}") from err
    except (yaml.YAMLError, RecursionError) as err:
        raise _unreadable(path, "not UTF-8 or UTF-16 text") from err
    except _TooManyAliases as err:
        raise _unreadable(path, f"its YAML aliases expand to more than {MAX_ALIASED_VALUES} values") from err
    except msgspec.ValidationError as err:
        raise _unreadable(path, f"not a kubeconfig: {err}") from err
    if file.kind != "Config":
        raise _unreadable(path, f"not a kubeconfig: its kind is {file.kind}")
    if miscased := next(_wrong_case(raw), ""):
        raise _unreadable(path, f"{miscased}: field names are case-sensitive")
    for entries in (file.clusters, file.users, file.contexts):
        names = [entry.name for entry in entries]
        if duplicate := next((name for name in names if names.count(name) > 1), ""):
            raise _unreadable(path, f'two entries of the same kind are named "{duplicate}"')
    _add_default_scheme(file)
    _resolve_paths(file, directory)
    return file


@functools.cache
def _read_pipe(path: Path) -> bytes:
    """Read a pipe, such as `--kubeconfig <(sops -d prod.yaml)`, only once, and cache the content."""
    return _read_limited(path)


def _read_limited(path: Path) -> bytes:
    with path.open("rb") as file:
        content = file.read(MAX_BYTES + 1)
    if len(content) > MAX_BYTES:
        raise _unreadable(path, f"it is larger than {MAX_BYTES >> 20} MiB")
    return content


def _load_yaml(raw: bytes) -> Any:
    """Parse the first document. Only booleans and null are converted: a token may look like a number."""
    # PyYAML infers types with a class attribute: a value's first character -> the tags and patterns to try.
    kept_resolvers = {
        first: [(tag, pattern) for tag, pattern in resolvers if tag.endswith((":null", ":bool", ":merge"))]
        for first, resolvers in SAFE_LOADER.yaml_implicit_resolvers.items()
    }
    loader_class = type("Loader", (SAFE_LOADER,), {"yaml_implicit_resolvers": kept_resolvers})
    loader = loader_class(raw)
    try:
        document = loader.get_node() if loader.check_node() else None
        if document is None:
            return None
        _limit_aliases(document)
        return loader.construct_document(document)
    finally:
        loader.dispose()


def _limit_aliases(document: yaml.Node) -> None:
    """Raise _TooManyAliases before anything is copied. An alias is the same node as its anchor."""
    seen: set[int] = set()
    repeated = 0
    pending = [document]
    while pending:
        node = pending.pop()
        repeated += id(node) in seen
        seen.add(id(node))
        if repeated > MAX_ALIASED_VALUES:
            raise _TooManyAliases
        if isinstance(node, yaml.MappingNode):
            pending += (each for pair in node.value for each in pair)
        elif isinstance(node, yaml.SequenceNode):
            pending += node.value


def _normalize(value: Any) -> Any:
    """Remove null values, which count as missing, and line breaks within base64."""
    if isinstance(value, list):
        return [_normalize(item) for item in value]
    if not isinstance(value, dict):
        return value
    normalized = {}
    for key, item in value.items():
        if item is None:
            continue
        is_base64 = str(key).endswith("-data") and isinstance(item, str)
        normalized[key] = "".join(item.split()) if is_base64 else _normalize(item)
    return normalized


def _wrong_case(raw: dict[str, Any]) -> Iterator[str]:
    """Yield fields such as `Token`, which differ from known ones only in case and would be ignored."""
    yield from _miscased_keys(raw, KubeconfigFile)
    for entry in raw.get("clusters", []):
        yield from _miscased_keys(entry.get("cluster", {}), Cluster)
    for entry in raw.get("users", []):
        yield from _miscased_keys(entry.get("user", {}), User)
    for entry in raw.get("contexts", []):
        yield from _miscased_keys(entry.get("context", {}), Context)


def _miscased_keys(mapping: dict[str, Any], struct_type: type[msgspec.Struct]) -> Iterator[str]:
    known = _fields(struct_type)
    for key in mapping:
        correct_key = known.get(str(key).lower())
        if correct_key and correct_key != key:
            yield f"found {key} instead of {correct_key}"


@functools.cache
def _fields(struct_type: type[msgspec.Struct]) -> dict[str, str]:
    """Return the names of the fields by their names in lower case."""
    return {field.encode_name.lower(): field.encode_name for field in msgspec.structs.fields(struct_type)}


def _add_default_scheme(file: KubeconfigFile) -> None:
    # Source: client-go `rest/url_utils.go`.
    for cluster in (entry.cluster for entry in file.clusters):
        if cluster.server and "://" not in cluster.server:
            cluster.server = f"http://{cluster.server}"


def _resolve_paths(file: KubeconfigFile, base: Path) -> None:
    """Make paths absolute. Source: `GetAuthInfoFileReferences`: only a command with a slash is a path; `~` stays."""
    for cluster in (entry.cluster for entry in file.clusters):
        cluster.certificate_authority = _absolute(base, cluster.certificate_authority)
    for user in (entry.user for entry in file.users if entry.user):
        user.client_certificate = _absolute(base, user.client_certificate)
        user.client_key = _absolute(base, user.client_key)
        user.token_file = _absolute(base, user.token_file)
        if user.plugin and "/" in user.plugin.command:
            user.plugin.command = _absolute(base, user.plugin.command)


def _absolute(base: Path, path: str) -> str:
    return str(base / path) if path else ""


def _unreadable(path: Path, why: str) -> BadUsage:
    return BadUsage(f"cannot read the kubeconfig {path}: {why}", remedy="fix the file, or use another kubeconfig")
