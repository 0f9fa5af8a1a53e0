"""What an upgrade of services knows about hosts and binaries, and which versions etcd goes through. Pure.

To upgrade a systemd service, its binary is replaced and its unit is kept. So the new binary is first tried with the
flags of the unit's next start (`next_flags`), and the settings that it rejects are shown to the user as a diff.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from orchestrator.cluster.facts.manifest import load_document
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.facts.services import API_SERVER, COMPONENTS, ETCD, KUBELET, ClusterServices, SystemdService
from orchestrator.commands.upgrade.facts import HostBinary, RefusalKind, RefusedSetting
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.etcd.members import EtcdFacts, Member
from orchestrator.maintenance.etcd.membership import members_of_node
from orchestrator.shell import script

#: A host's binaries, by path or name.
READ_BINARIES = define("programs", script(__file__, "programs.sh"), 60.0)
#: Which of a unit's flags a new binary rejects.
CHECK_FLAGS = define("flag check", script(__file__, "check_flags.sh"), 900.0)


def parse_binaries(answer: str) -> dict[str, HostBinary]:
    """Parse the answer of `READ_BINARIES`. Missing binaries are left out."""
    binaries = {}
    for section in sections(answer).get("program", ()):
        values: dict[str, list[str]] = {}  # the keys `kept` and `unit` may be repeated
        for line in section.text.splitlines():
            key, _, value = line.partition("=")
            values.setdefault(key, []).append(value)
        fields = {key: texts[-1] for key, texts in values.items()}
        kept_versions = [parse(text) for text in values.get("kept", ())]
        requested_name = " ".join(section.fields)
        binaries[requested_name] = HostBinary(
            path=fields.get("path", ""),
            version=parse(fields.get("version", "")),
            kept=tuple(sorted(filter(None, kept_versions))),
            package=fields.get("package", ""),
            readonly=bool(fields.get("readonly")),
            size_bytes=int(fields.get("size") or 0),
            free_bytes=int(fields.get("free") or 0) * 1024,
            units=tuple(values.get("unit", ())),
        )
    return binaries


def parse_flag_check(answer: str) -> tuple[RefusedSetting, ...]:
    """Parse the answer of `CHECK_FLAGS`."""
    parts = sections(answer)
    refused = []
    for kind in RefusalKind:
        for section in parts.get(kind, ()):
            name = section.fields[0] if section.fields else ""
            refused.append(RefusedSetting(kind, name, file=" ".join(section.fields[1:]), message=section.text.strip()))
    # Source: Kubernetes, "Set Kubelet Parameters Via A Configuration File": later drop-ins override earlier files.
    kubelet_settings: dict[str, object] = {}
    for file in parts.get("kubelet-config", ()):
        kubelet_settings.update(load_document(file.text))
    if "swap" in parts and kubelet_settings.get("failSwapOn") is not False:
        refused.append(
            RefusedSetting(RefusalKind.OTHER, name="", file="", message="swap is on, and failSwapOn is not false")
        )
    return tuple(refused)


def in_use(
    discovered: ClusterServices, components: Collection[str] = COMPONENTS
) -> Iterator[tuple[str, SystemdService]]:
    """Yield host and service, in the order of the components. A unit that is stopped and disabled is not in use."""
    ordered_components = [component for component in COMPONENTS if component in components]
    for component in ordered_components:
        services = discovered.units_by_host(component)
        yield from ((host, service) for host, service in services.items() if service.is_running or service.enabled)


def tool_names(discovered: ClusterServices, host: str, service: SystemdService) -> tuple[str, ...]:
    """Return the CLI tools that are upgraded together with a service, as paths or names for `READ_BINARIES`."""
    if service.component == ETCD:
        return tuple(f"{service.binary_path.rpartition('/')[0]}/{name}" for name in ("etcdctl", "etcdutl"))
    component_with_kubectl = API_SERVER if discovered.hosts[host].of(API_SERVER) else KUBELET
    return ("kubectl",) if service.component == component_with_kubectl else ()


def member_of(etcd: EtcdFacts, service: SystemdService) -> Member | None:
    """Return the member that a service runs. Source: etcd's default for `--name` is `default`."""
    peers = service.urls("initial-advertise-peer-urls")
    return next(iter(members_of_node(etcd.members, service.flags.get("name", "default"), peers)), None)


def leads(etcd: EtcdFacts, service: SystemdService) -> bool:
    """Return whether a service runs the etcd leader."""
    member = member_of(etcd, service)
    return member is not None and member.id in {status.leader for status in etcd.statuses}


def etcd_path(current: Version, offered: Iterable[Version]) -> tuple[Version, ...]:
    """Return the versions that etcd goes through: the newest patch of its minor, and of each next one without a gap."""
    # Source: etcd, "Upgrading etcd clusters and applications": one minor version at a time, from the newest patch.
    newest = {version.major_minor: version for version in sorted(offered) if version.released and version > current}
    path = [newest[current.major_minor]] if current.major_minor in newest else []
    next_minor = current.minor + 1
    while (current.major, next_minor) in newest:
        path.append(newest[current.major, next_minor])
        next_minor += 1
    return tuple(path)


def etcd_skew_problem(etcd: EtcdFacts, to: Version) -> str:
    """Return why no member may start with this version yet; "" if one may."""
    # Source: etcd 3.6, `server/etcdserver/version`: the leader raises the version of the cluster some seconds after the
    # last member has a new one; the version of the storage follows. Before 3.6 there is no storage version.
    for status in etcd.statuses:
        for version in filter(None, map(parse, (status.version, status.storage_version))):
            if version.major_minor < (to.major, to.minor - 1):
                return f"{status.endpoint} is still at etcd {version}, more than one minor version before {to}"
    return ""


def settings_diff(service: SystemdService, refused: Iterable[RefusedSetting]) -> str:
    """Return the changes to a service's settings that a new binary requires, as a diff by file."""
    named_settings = [setting for setting in refused if setting.name]
    settings_by_file: dict[str, list[RefusedSetting]] = {}
    for setting in named_settings:
        settings_by_file.setdefault(setting.file, []).append(setting)
    return "\n".join(_file_diff(service, file, settings) for file, settings in settings_by_file.items())


def _file_diff(service: SystemdService, file: str, refused: Collection[RefusedSetting]) -> str:
    whole_settings = [setting.name for setting in refused if setting.kind != RefusalKind.LIST_ITEM]
    list_items = {setting.name for setting in refused if setting.kind == RefusalKind.LIST_ITEM}
    lines = [f"--- {file or service.unit}"]
    lines += [f"-  {_as_written(service, name, file)}" for name in whole_settings]
    if file and file == service.config_file:  # in YAML, each item is a key on its own line
        lines += [f"-  {name}: …" for name in sorted(list_items)]
    else:
        lines += _list_flags_diff(service.next_flags, list_items)
    return "\n".join(lines)


def _list_flags_diff(flags: Mapping[str, str], rejected: Collection[str]) -> Iterator[str]:
    """Yield the diff lines that remove items from list flags, such as `B` from `--feature-gates=A=true,kube:B=true`."""
    for flag, value in flags.items():
        item_names = {item: _item_name(item) for item in value.split(",")}
        if any(name in rejected for name in item_names.values()):
            yield f"-  --{flag}={value}"
            if remaining := ",".join(item for item, name in item_names.items() if name not in rejected):
                yield f"+  --{flag}={remaining}"


def _item_name(item: str) -> str:
    """Return `B` for `kube:B=false`."""
    # Source: KEP-4330: a feature gate may have its component as a prefix, such as `kube:`.
    prefixed_name = item.partition("=")[0]
    return prefixed_name.rpartition(":")[2]


def _as_written(service: SystemdService, name: str, file: str) -> str:
    """Return a setting in the syntax of its file: a key, a variable or a flag."""
    value = service.next_flags.get(name, "…")
    if file and file == service.config_file:
        return f"{name}: {value}"
    is_unit_or_drop_in = file.endswith(".service") or "service.d/" in file
    is_environment_file = bool(file) and not is_unit_or_drop_in  # such as /etc/etcd/etcd.conf
    is_variable = service.component == ETCD and is_environment_file
    return f"ETCD_{name.upper().replace('-', '_')}={value}" if is_variable else f"--{name}={value}"
