"""Parse a recovery set, and adapt its files to another node. Pure.

A recovery set is an archive of one control plane node's files. `etcd backup` stores it next to the snapshot, and
`etcd restore --onto` rebuilds the control plane on new machines from it.

The CAs, the service account key, the API server's own files and the structure of the manifests are the same on every
control plane node, so they are copied. Certificates, kubeconfigs, names and addresses differ, so they are created or
replaced.

`text_by_path` has the contents of the set's configuration files. `paths_in_set` also lists its keys and binaries.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass

import msgspec
import yaml

from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.errors import FactUnreadable, Refused
from orchestrator.formats.decoding import decoder
from orchestrator.maintenance.kubeadm.api_port import api_port
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.messages import suggest

#: A rebuild creates kubeadm's default layout. A set may have its certificates elsewhere: see `layout_of`.
DEFAULT_PKI = HostLayout().pki
MANIFESTS = "/etc/kubernetes/manifests"
#: The paths of kubeadm's ConfigMaps, the restore tool and etcdctl in the set. All others are absolute host paths.
CONFIGMAPS = "configmaps.yaml"
ETCDUTL_PATH = "tools/etcdutl"
ETCDCTL_PATH = "tools/etcdctl"
#: The host's `HostLayout` as JSON. Earlier releases ignore files in `tools`, and their sets do not have this one.
LAYOUT = "tools/layout.json"
#: Files that kubeadm cannot create again. Source: kubeadm's documentation, "Manual certificate distribution".
SHARED_PKI_FILES = tuple(
    f"{DEFAULT_PKI}/{name}"
    for name in (
        "ca.crt",
        "ca.key",
        "etcd/ca.crt",
        "etcd/ca.key",
        "front-proxy-ca.crt",
        "front-proxy-ca.key",
        "sa.key",
        "sa.pub",
    )
)
#: Keys that may be kept elsewhere. Source: kubeadm's documentation, "External CA mode".
_CA_KEYS = frozenset(path for path in SHARED_PKI_FILES if path.endswith("ca.key"))
#: Files that are missing if etcd is not a kubeadm static pod.
_STACKED_ETCD_FILES = frozenset((f"{MANIFESTS}/etcd.yaml", f"{DEFAULT_PKI}/etcd/ca.crt", f"{DEFAULT_PKI}/etcd/ca.key"))
#: Per-node certificates and keys, which kubeadm creates on each node. Source: `kubeadm init phase certs all`,
#: 1.36.
PER_NODE_CERTIFICATES = tuple(
    f"{DEFAULT_PKI}/{name}.{end}"
    for name in (
        "apiserver",
        "apiserver-kubelet-client",
        "apiserver-etcd-client",
        "front-proxy-client",
        "etcd/server",
        "etcd/peer",
        "etcd/healthcheck-client",
    )
    for end in ("crt", "key")
)
_DEFAULT_KUBELET_CONFIG = "/var/lib/kubelet/config.yaml"
#: The kubelet's files. A node's name and address may be in any of them. Source: "Configuring each kubelet in your
#: cluster using kubeadm": user flags are in /etc/default with deb packages, in /etc/sysconfig with rpm packages.
KUBELET_FILES = (
    _DEFAULT_KUBELET_CONFIG,
    "/var/lib/kubelet/instance-config.yaml",
    "/var/lib/kubelet/kubeadm-flags.env",
    "/etc/default/kubelet",
    "/etc/sysconfig/kubelet",
)

#: Flags whose file the API server needs to start, or to read what is stored.
_REQUIRED_FILE_FLAG = re.compile(r"(-config|-config-file|-policy-file|-auth-file|-provider-config)$")
_NODE_NAME_FLAG = re.compile(r"(?P<flag>--(?:name|hostname-override|provider-id)[= ])(?P<value>[^\s\"]+)")
_DUAL_STACK_NODE_IP = re.compile(r"--node-ip[= ][^\s\"]+,")
_INITIAL_CLUSTER_FLAG = re.compile(r"(?P<flag>--initial-cluster=)([^\s\"]+)")
_RUNTIME_ENDPOINT = re.compile(r"container-?runtime-?endpoint[:=]\s*\"?([^\s\"]+)", re.IGNORECASE)
_PROVIDER_ID_FLAG = re.compile(r"--provider-id[= ]([^\s\"]+)")
_NON_ROOT_USER = re.compile(r"runAsUser: *[1-9]")
_COMPONENTS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")


@dataclass(frozen=True, slots=True)
class NewMember:
    """A control plane node: its name (also the member's name), the member's peer URL, and its address."""

    name: str
    peer_url: str
    address: str


@dataclass(frozen=True, slots=True)
class RecoverySetInfo:
    node: str  # the control plane node where the set was taken
    address: str
    etcd_data_dir: str  # on the host
    manifests: Mapping[str, Manifest]
    configuration: str  # kubeadm's ClusterConfiguration, in YAML
    api_version: str  # of that configuration
    port: str  # the port of API servers
    cri_socket: str  # "" if no file specifies it
    provider_id: str  # "" without one
    hostname_override: bool  # the kubelet gets the node's name by a flag, not from the host
    restore_tool: str  # the path in the set of the binary that restores snapshots; "" if it has none
    kubelet_files: tuple[str, ...] = KUBELET_FILES
    kubelet_config: str = _DEFAULT_KUBELET_CONFIG  # the file that the kubelet of the set's node reads


@dataclass(frozen=True, slots=True)
class _KubeadmConfiguration:
    text: str  # YAML
    api_version: str
    certificates_dir: str


def layout_of(text_by_path: Mapping[str, str]) -> HostLayout:
    """Return where the set's host had its files."""
    try:
        return decoder(HostLayout).decode(text_by_path.get(LAYOUT, "{}"))
    except msgspec.DecodeError as err:
        raise FactUnreadable(f"{LAYOUT} in the recovery set is invalid: {err}", remedy="use another set") from err


def kubelet_files(layout: HostLayout) -> tuple[str, ...]:
    """Return the paths of the kubelet's settings: kubeadm's, and those that the host's kubelet reads."""
    return tuple(dict.fromkeys((*KUBELET_FILES, layout.kubelet_config, *layout.kubelet_env_files)))


def why_not_rebuildable(text_by_path: Mapping[str, str]) -> str:
    """Return how the set's node differs from those that a rebuild can create, as a phrase after its name, or ""."""
    host_pki = layout_of(text_by_path).pki
    etcd = _manifests(text_by_path).get("etcd")
    # Another certificate directory indicates Kubespray or minikube. Those also need their own kubelet unit and names
    # in /etc/hosts, which a fresh machine lacks.
    if host_pki != DEFAULT_PKI:
        return f"has its certificates in {host_pki}"
    configured_pki = _configured_pki(text_by_path)
    if configured_pki != DEFAULT_PKI:
        return f"has its certificates in {configured_pki}"
    if etcd and (etcd.flag("wal-dir") or _NON_ROOT_USER.search(etcd.text)):
        return "has a separate WAL directory for etcd, or does not run etcd as root"
    return ""


def _configured_pki(text_by_path: Mapping[str, str]) -> str:
    """Return `certificatesDir` of kubeadm's configuration, or its default."""
    configmaps = text_by_path.get(CONFIGMAPS)
    return DEFAULT_PKI if configmaps is None else _cluster_configuration(configmaps).certificates_dir


def parse_set(text_by_path: Mapping[str, str], paths_in_set: Collection[str]) -> RecoverySetInfo:
    """Parse a set for a rebuild. Raise Refused if it is incomplete, or its node cannot be rebuilt."""
    manifests = _manifests(text_by_path)
    if missing := missing_files(text_by_path, paths_in_set):
        raise Refused(
            f"the recovery set lacks {', '.join(missing)}",
            remedy="with an external CA or an external etcd, you have to rebuild manually\n"
            f"otherwise use another snapshot's set: {suggest.orchestrator('etcd list')}",
        )
    if why := why_not_rebuildable(text_by_path):
        raise Refused(
            f"--onto creates only kubeadm's default layout, but the recovery set's node {why}",
            remedy=f"rebuild manually from the files in the set: {suggest.orchestrator('help manual-restore')}",
        )
    etcd = manifests["etcd"]
    server = manifests["kube-apiserver"]
    configuration = _cluster_configuration(text_by_path[CONFIGMAPS])
    kubelet_paths = kubelet_files(layout_of(text_by_path))
    kubelet_settings = "\n".join(text_by_path.get(path, "") for path in kubelet_paths)
    return RecoverySetInfo(
        node=etcd.flag("name"),
        address=server.flag("advertise-address"),
        etcd_data_dir=_data_directory(etcd),
        manifests=manifests,
        configuration=configuration.text,
        api_version=configuration.api_version,
        port=str(api_port(server.flags)),
        cri_socket=_first_match(_RUNTIME_ENDPOINT, kubelet_settings),
        provider_id=_first_match(_PROVIDER_ID_FLAG, kubelet_settings),
        hostname_override="--hostname-override" in kubelet_settings,
        restore_tool=_restore_tool(etcd, paths_in_set),
        kubelet_files=kubelet_paths,
        kubelet_config=layout_of(text_by_path).kubelet_config,
    )


def _restore_tool(etcd: Manifest, paths_in_set: Collection[str]) -> str:
    if ETCDUTL_PATH in paths_in_set:
        return ETCDUTL_PATH
    # Earlier releases stored only etcdctl if the image had no etcdutl. Source: etcd 3.6 removed its `snapshot restore`.
    etcdctl_can_restore = etcd.version and etcd.version.major_minor < (3, 6)
    if etcdctl_can_restore and ETCDCTL_PATH in paths_in_set:
        return ETCDCTL_PATH
    return ""


def missing_files(text_by_path: Mapping[str, str], paths_in_set: Collection[str]) -> tuple[str, ...]:
    """Return the paths of required files that the set lacks."""
    manifests = _manifests(text_by_path)
    missing = [f"{MANIFESTS}/{name}.yaml" for name in _COMPONENTS if name not in manifests]
    required = [*_in_certificate_directory(SHARED_PKI_FILES, text_by_path), CONFIGMAPS]
    if server := manifests.get("kube-apiserver"):
        required += [path for flag, path in referenced_files(server.text) if _REQUIRED_FILE_FLAG.search(flag)]
    missing += [path for path in required if path not in paths_in_set]
    return tuple(missing)


def _in_certificate_directory(paths: Iterable[str], text_by_path: Mapping[str, str]) -> list[str]:
    """Move paths from the default certificate directory to that of the set's host."""
    return [path.replace(DEFAULT_PKI, layout_of(text_by_path).pki, 1) for path in paths]


def referenced_files(manifest_text: str, component: str = "kube-apiserver") -> tuple[tuple[str, str], ...]:
    """Return each flag in a component's manifest that refers to a file, and the path of the file on the host."""
    manifest = Manifest(component, manifest_text)
    return tuple((flag, manifest.host_path(path) or path) for flag, path in manifest.flags if path.startswith("/"))


def encryption_config_path(manifest_text: str) -> str:
    """Return the host's path of the EncryptionConfiguration in an API server's manifest; "" without one."""
    return dict(referenced_files(manifest_text)).get("encryption-provider-config", "")


def kms_socket_script(manifest_text: str) -> str:
    """Return a script for sed(1) that replaces the sockets of KMS plugins with their paths on the host.

    It edits a copy of the EncryptionConfiguration for an API server that runs outside its container. The host's own
    file is not downloaded for that, so Python cannot edit it.

    If the host's /run/kms is mounted at /kms, `unix:///kms/a.sock` becomes `unix:///run/kms/a.sock`.
    """
    # Replaced sockets get a temporary scheme, so that the command for a later mount does not match them again.
    temporary_scheme = "unix:@"
    commands = [
        _sed_replace_socket_directory(container_path, temporary_scheme + host_path)
        for container_path, host_path in Manifest("kube-apiserver", manifest_text).mounts
    ]
    commands.append(f"s#{temporary_scheme}#unix://#g")
    return "".join(f"{command}\n" for command in commands)


def _sed_replace_socket_directory(directory: str, replacement: str) -> str:
    """Return a sed command that replaces `unix://DIRECTORY`, but not `/kms` in `unix:///kms2`."""
    scheme = "unix://*"  # with one or more slashes
    # What ends a directory's path in YAML or JSON: a slash, quote, comma, space, `]`, `}` or the line's end.
    path_end = r"""\([]/"', }]\|$\)"""
    same_path_end = r"\1"
    return f"s#{scheme}{_escape_for_sed(directory)}{path_end}#{_escape_for_sed(replacement)}{same_path_end}#g"


def _escape_for_sed(path: str) -> str:
    special_character = r"[\\.*\[\]^$#&]"
    return re.sub(special_character, r"\\\g<0>", path)


def optional_files(text_by_path: Mapping[str, str], paths_in_set: Collection[str]) -> frozenset[str]:
    """Return the files that a backup may lack, as with an external CA or etcd. Such clusters are rebuilt manually."""
    has_stacked_etcd = f"{MANIFESTS}/etcd.yaml" in paths_in_set
    optional = _CA_KEYS if has_stacked_etcd else _CA_KEYS | _STACKED_ETCD_FILES
    return frozenset(_in_certificate_directory(optional, text_by_path))


def rebuild_warnings(info: RecoverySetInfo, text_by_path: Mapping[str, str]) -> tuple[str, ...]:
    """Return what an operator should know about a complete set before a rebuild."""
    node = info.node
    warnings = []
    if not info.restore_tool:
        warnings.append(f"the recovery set of {node} contains no etcdutl: new machines will need their own")
    if info.kubelet_config != _DEFAULT_KUBELET_CONFIG:
        warnings.append(kubelet_unit_warning(info))
    elif _DEFAULT_KUBELET_CONFIG not in text_by_path:
        warnings.append(f"{node} has no {_DEFAULT_KUBELET_CONFIG}: new machines will need their own kubelet config")
    if any(_DUAL_STACK_NODE_IP.search(text) for text in text_by_path.values()):
        warnings.append(f"{node} has two addresses: its set can rebuild only {node}; other nodes must join it")
    return tuple(warnings)


def kubelet_unit_warning(info: RecoverySetInfo) -> str:
    """Return the warning for a set whose kubelet does not read kubeadm's configuration file."""
    return f"the kubelet of {info.node} reads {info.kubelet_config}: new machines need the same kubelet unit to use it"


def _manifests(text_by_path: Mapping[str, str]) -> dict[str, Manifest]:
    """Return the static pods that the set contains."""
    paths = {name: f"{MANIFESTS}/{name}.yaml" for name in _COMPONENTS}
    return {name: Manifest(path, text_by_path[path]) for name, path in paths.items() if path in text_by_path}


def _cluster_configuration(text: str) -> _KubeadmConfiguration:
    """Find kubeadm's ClusterConfiguration in a YAML list of ConfigMaps."""
    try:
        items = yaml.safe_load(text)["items"]
        configuration = next(i["data"]["ClusterConfiguration"] for i in items if "ClusterConfiguration" in i["data"])
        parsed = yaml.safe_load(configuration)
        version = str(parsed["apiVersion"])
        directory = parsed.get("certificatesDir", DEFAULT_PKI)
    except (yaml.YAMLError, StopIteration, KeyError, TypeError, AttributeError) as err:
        raise FactUnreadable(
            f"the recovery set has no kubeadm ClusterConfiguration ({type(err).__name__})", remedy="use another set"
        ) from err
    return _KubeadmConfiguration(str(configuration), version, str(directory).rstrip("/"))


def _data_directory(etcd: Manifest) -> str:
    if not etcd.data_dir:
        raise FactUnreadable("etcd.yaml specifies no data directory", remedy="use another set")
    return etcd.data_dir


def _first_match(pattern: re.Pattern[str], text: str) -> str:
    match = pattern.search(text)
    return match[1] if match else ""


# ---- adapt files to another node --------------------------------------------------------------------------------


DUAL_STACK_SET = Check(
    "DualStackSet", Severity.FORBIDDEN, "the recovery set is from a node with two addresses, and rebuilds only that one"
)


def second_address_findings(path: str, text: str, info: RecoverySetInfo, node: NewMember) -> Iterator[Finding]:
    """Check that `file_for_node` can adapt a file of the set to `node`."""
    if node.name != info.node and _DUAL_STACK_NODE_IP.search(text):
        yield DUAL_STACK_SET.finding(
            node.name,
            f"{path} of {info.node} sets two node addresses, and the second address of {node.name} is unknown",
            f"rebuild only {info.node}, then run `kubeadm join --control-plane` on {node.name}",
        )


def file_for_node(path: str, text: str, info: RecoverySetInfo, node: NewMember, members: Iterable[NewMember]) -> str:
    """Return a file of the set as `node` needs it. On the same node with the same members it stays as it is."""
    for finding in second_address_findings(path, text, info, node):
        raise Refused(finding.text, remedy=finding.remedy)
    if node.name != info.node:
        text = _rename_node_in_flags(text, info.node, node.name)
        text = _replace_whole(text, info.address, node.address)
    if path.endswith("/etcd.yaml"):
        cluster = ",".join(f"{member.name}={member.peer_url}" for member in members)
        text = _INITIAL_CLUSTER_FLAG.sub(lambda match: match["flag"] + cluster, text)
    return text


def _rename_node_in_flags(text: str, old: str, new: str) -> str:
    return _NODE_NAME_FLAG.sub(lambda match: match["flag"] + _replace_whole(match["value"], old, new), text)


def _replace_whole(text: str, old: str, new: str) -> str:
    """Replace a name or an address, but not as a part of another: `10.0.0.1` in `10.0.0.11`, or `cp` in `cp-2`."""
    colon = ":" if ":" in old else ""  # part of an IPv6 address; after anything else, it introduces a port
    name_character = rf"[\w.{colon}-]"
    return re.sub(f"(?<!{name_character}){re.escape(old)}(?!{name_character})", lambda _: new, text)


def provider_id_for(info: RecoverySetInfo, node: str) -> str:
    """Return the provider id of another control plane node; "" if it cannot be derived from the node's name."""
    provider_id = _replace_whole(info.provider_id, info.node, node)
    contains_node_name = provider_id != info.provider_id
    return provider_id if node == info.node or contains_node_name else ""


def init_configuration(info: RecoverySetInfo, node: NewMember) -> str:
    """Return the configuration with which kubeadm creates certificates and kubeconfigs of `node`."""
    # Source: kubeadm's API, InitConfiguration.
    registration = {"name": node.name}
    if info.cri_socket:
        registration["criSocket"] = info.cri_socket
    init = {
        "apiVersion": info.api_version,
        "kind": "InitConfiguration",
        "localAPIEndpoint": {"advertiseAddress": node.address, "bindPort": int(info.port)},
        "nodeRegistration": registration,
    }
    return f"{yaml.safe_dump(init)}---\n{info.configuration}"
