"""What kubeadm prints on a host, and the files that it writes there. Pure.

Source of all formats: kubeadm 1.36 and 1.37, seen on real clusters.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from typing import Any

from orchestrator.cluster.facts.manifest import Manifest, load_document
from orchestrator.cluster.facts.sections import Section, sections
from orchestrator.errors import FactUnreadable
from orchestrator.kube.pem import load_certificates
from orchestrator.kube.versions import Version
from orchestrator.messages import suggest

#: The static pods of a control plane.
STATIC_PODS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
#: The static pods with the version of Kubernetes.
CONTROL_PLANE = STATIC_PODS[1:]
#: Source: kubeadm's default for ClusterConfiguration.clusterName.
DEFAULT_CLUSTER_NAME = "kubernetes"
#: Source: kubeadm's default for etcd.local.dataDir.
DEFAULT_ETCD_DATA_DIR = "/var/lib/etcd"
#: kubeadm copies the manifests, etcd data and kubelet configuration that it replaces here. The copies accumulate.
BACKUPS = "/etc/kubernetes/tmp"
#: kubeadm's check of the kernel. It is ignored in containers, which cannot read the kernel's configuration
#: unless the kernel has /proc/config.gz. Source: system-validators, `kernel_validator.go`; kind#61.
SYSTEM_VERIFICATION = "SystemVerification"
NO_MESSAGE = "kubeadm failed without a message"

#: The `fields` of a section, which are the words after its name, if its command succeeded.
_EXIT_CODE_0 = ("0",)
_MAX_ERROR_LENGTH = 512
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
#: Such as `[ERROR Port-6443]: Port 6443 is in use`. A check's name can include a file name, such as `ca.crt`.
_PREFLIGHT_LINE = re.compile(r"^\s*\[(?P<level>ERROR|WARNING) (?P<check>\w[\w.-]*)\]: (?P<text>.*)$")
#: Source: kubeadm 1.20 to 1.30 use the past tense.
_MANIFEST_REPLACED = re.compile(
    r'^\[upgrade/staticpods\] Mov(?:ing|ed) new manifest to "([^"]+)" and back(?:ing|ed) up old manifest to "([^"]+)"'
)
_CAS = ("ca", "etcd-ca", "front-proxy-ca")
_RECOVERED = "kubeadm has tried to recover everything into the earlier state"
#: Source: kubeadm 1.36, `CreateTimestampDir`.
_TIMESTAMP_FORMAT = "%Y-%m-%d-%H-%M-%S"
_TIMESTAMP_LENGTH = len("2026-03-14-09-30-05")


def has_failed(section: Section) -> bool:
    """Whether a section's heading has an exit code, and it is not 0."""
    return bool(section.fields) and section.fields != _EXIT_CODE_0


# ---- backups of manifests --------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class KubeadmBackup:
    """The files that one kubeadm run replaced on a control plane node. An upgrade may take several runs."""

    directory: str  # the directory of the manifests
    versions: Mapping[str, Version]  # component -> version of its manifest. etcd has its own versions
    data: str  # the copy of the etcd member's data at the start of the run, or ""

    @property
    def kubernetes_version(self) -> Version | None:
        """The version of Kubernetes, from the manifest of the API server or else of another component."""
        return next((self.versions[name] for name in CONTROL_PLANE if name in self.versions), None)


def parse_backups(answer: str) -> tuple[KubeadmBackup, ...]:
    """Parse the backups in the answer of `queries.KUBEADM_BACKUPS`, the newest first."""
    parts = sections(answer)
    versions_by_directory: dict[str, dict[str, Version]] = {}
    for section in parts.get("manifest", ()):
        path, directory = section.fields[:2]
        manifest = Manifest(path, section.text)
        if manifest.version:
            without_suffix = replace(manifest.version, vendor="")
            versions_by_directory.setdefault(directory, {})[manifest.name] = without_suffix
    etcd_copies: dict[datetime | None, str] = {}
    for section in parts.get("data", ()):
        path, directory = section.fields[:2]
        etcd_copies[_creation_time(directory)] = path
    return tuple(
        KubeadmBackup(directory, versions_by_directory[directory], _etcd_copy_of_same_run(directory, etcd_copies))
        for directory in sorted(versions_by_directory, reverse=True)
    )


def _etcd_copy_of_same_run(manifest_directory: str, etcd_copies: Mapping[datetime | None, str]) -> str:
    """Return the path of the etcd copy that was created up to two seconds after the directory, or ""."""
    # Source: kubeadm 1.36, `NewKubeStaticPodPathManagerUsingTempDirs`: each directory gets its own timestamp.
    created = _creation_time(manifest_directory)
    if created is None:
        return ""
    possible_times = [created + timedelta(seconds=delay_s) for delay_s in (0, 1, 2)]
    return next((etcd_copies[time] for time in possible_times if time in etcd_copies), "")


def _creation_time(directory: str) -> datetime | None:
    """Parse the time in a name such as `kubeadm-backup-etcd-2026-03-14-09-30-05`."""
    try:
        return datetime.strptime(directory[-_TIMESTAMP_LENGTH:], _TIMESTAMP_FORMAT).replace(tzinfo=UTC)
    except ValueError:
        return None


# ---- preflight -------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class PreflightError:
    """A failed check of kubeadm's preflight."""

    check: str  # the name, for `--ignore-preflight-errors`
    fatal: bool  # an error, not a warning
    text: str  # kubeadm's message


def parse_failed_checks(output: str) -> tuple[PreflightError, ...]:
    """Parse the failed checks in kubeadm's stdout and stderr, without duplicates, errors first."""
    matches = (_PREFLIGHT_LINE.match(_COLOUR.sub("", line)) for line in output.splitlines())
    errors = dict.fromkeys(
        PreflightError(check=m["check"], fatal=m["level"] == "ERROR", text=m["text"].strip()) for m in matches if m
    )
    return tuple(sorted(errors, key=lambda c: (not c.fatal, c.check)))


def parse_fatal_checks(stdout: bytes, stderr: bytes) -> list[PreflightError]:
    """Parse the failed checks that stopped kubeadm, without its warnings."""
    output = b"\n".join((stdout, stderr)).decode(errors="replace")
    return [failed for failed in parse_failed_checks(output) if failed.fatal]


def parse_preflight(answer: str) -> tuple[tuple[PreflightError, ...], str]:
    """Parse the answer of `preflight.sh`: the failed checks, and why kubeadm could not run any ("" if it could)."""
    parts = sections(answer)
    if failed := parts.get("failed"):
        return (), failed[0].text.strip()[-_MAX_ERROR_LENGTH:]
    checked = parts.get("preflight", [])
    if not checked:
        return (), "no response"
    failed_checks = parse_failed_checks(checked[0].text)
    ran_its_checks = checked[0].fields == _EXIT_CODE_0 or any(c.fatal for c in failed_checks)
    if ran_its_checks:
        return failed_checks, ""
    last_output_lines = parts.text("end") if "end" in parts else NO_MESSAGE
    return failed_checks, last_output_lines


def parse_required_images(answer: str) -> tuple[str, ...]:
    """Parse the images in the answer of `preflight.sh` that the new version needs. A worker needs none."""
    image_lists = sections(answer).get("images", ())
    return tuple(image for section in image_lists for image in section.text.split())


def parse_image_list_error(answer: str) -> str:
    """Return the error in the answer of `preflight.sh` if the images could not be listed."""
    parts = sections(answer)
    image_listing_failed = any(map(has_failed, parts.get("images", ())))
    if not image_listing_failed:
        return ""
    listing_errors = parts.get("images-error", ())
    return "\n".join(section.text for section in listing_errors).strip() or NO_MESSAGE


# ---- certificates ----------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Certificate:
    """A certificate, or the certificate in a kubeconfig, of one control plane node."""

    name: str
    expires: float  # seconds since the epoch
    is_ca: bool  # a CA, which an upgrade does not renew
    external: bool  # kubeadm does not have the CA's key, so it cannot renew the certificate


def parse_certificates(found: Iterable[Section]) -> tuple[tuple[Certificate, ...], str]:
    """Parse the certificates that `examine.sh` prints: the first to expire first, and why some cannot be read."""
    certificates = []
    unreadable = []
    for section in found:
        name = section.fields[0]
        if chain := load_certificates(section.text.strip().encode()):
            expires = chain[0].not_valid_after_utc.timestamp()
            certificates.append(Certificate(name, expires, name in _CAS, external="external" in section.fields))
        else:
            unreadable.append(name)
    problem = f"missing or damaged: {', '.join(unreadable)}" if unreadable else ""
    return tuple(sorted(certificates, key=lambda each: (each.expires, each.name))), problem


# ---- progress of an upgrade ------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class UpgradeProgress:
    """The progress of a control plane node's upgrade, from kubeadm's output."""

    replaced: Mapping[str, str]  # manifest -> backup of the old manifest, in the order of the replacements
    recovered: bool  # kubeadm failed, and restored the old manifests


def parse_progress(output: str) -> UpgradeProgress:
    """Parse what `kubeadm upgrade apply` or `upgrade node` has printed so far."""
    lines = [_COLOUR.sub("", line) for line in output.splitlines()]
    return UpgradeProgress(
        {match[1]: match[2] for line in lines if (match := _MANIFEST_REPLACED.match(line))},
        recovered=any(_RECOVERED in line for line in lines),
    )


# ---- ClusterConfiguration --------------------------------------------------------------------------------------------


def load_yaml_mapping(configuration: str) -> dict[str, Any] | None:
    """Return a copy of what `load_document` finds, such as a ClusterConfiguration; None if it is invalid or empty."""
    return copy.deepcopy(dict(load_document(configuration))) or None


def cluster_name(configuration: str) -> str:
    """Return the cluster's name in a ClusterConfiguration, or kubeadm's default."""
    return str(load_document(configuration).get("clusterName") or DEFAULT_CLUSTER_NAME)


def disables(configuration: str, section: str) -> bool:
    """Whether a ClusterConfiguration disables an addon: `dns` or `proxy`. Source: kubeadm.k8s.io/v1beta4."""
    addon = load_document(configuration).get(section) or {}
    return bool(addon.get("disabled")) and can_disable_addons(configuration)


def can_disable_addons(configuration: str) -> bool:
    """Whether a ClusterConfiguration has the fields for that. In older API versions, kubeadm drops them as unknown."""
    api_version = load_document(configuration).get("apiVersion")
    return api_version not in ("kubeadm.k8s.io/v1beta2", "kubeadm.k8s.io/v1beta3")


def control_plane_endpoint(configuration: str) -> str:
    """Return the host that all nodes use to reach the API, from a ClusterConfiguration; "" if it sets none."""
    endpoint = str(load_document(configuration).get("controlPlaneEndpoint") or "")
    # Remove the port of `HOST:PORT` or `[IPV6]:PORT`. The `:1` of a bare IPv6 address such as `fd00::1` stays.
    without_port = re.sub(r"(^[^:]*|\]):\d+$", r"\1", endpoint)
    return without_port.strip("[]")


def data_dir(configuration: str) -> str:
    """Return etcd's data directory in a ClusterConfiguration, or kubeadm's default.

    Return "" if etcd is external or there is no configuration. Raise FactUnreadable if it is not valid.
    """
    if not configuration.strip():
        return ""
    loaded = load_document(configuration)
    if not loaded:
        raise FactUnreadable(
            "kubeadm's ClusterConfiguration is not valid YAML, so etcd's data directory is unknown",
            remedy=f"correct it: {suggest.kubectl('edit -n kube-system configmap kubeadm-config')}",
        )
    etcd = loaded.get("etcd") or {}
    return "" if "external" in etcd else str((etcd.get("local") or {}).get("dataDir") or DEFAULT_ETCD_DATA_DIR)


@dataclass(frozen=True, slots=True)
class DataDirMismatch:
    """kubeadm's new manifest would start the etcd member on a different data directory than it uses now."""

    current_dir: str  # the current data directory
    new_dir: str  # the directory in the new manifest
    new_dir_modified: str  # when the data in `new_dir` was last written; "" if there is none

    @property
    def new_dir_description(self) -> str:
        """What is in `new_dir`, as the end of a sentence."""
        return f"whose data dates from {self.new_dir_modified}" if self.new_dir_modified else "which contains no data"

    def __str__(self) -> str:
        """Describe both directories."""
        return (
            f"etcd's data is in {self.current_dir}, "
            f"but kubeadm would start it on {self.new_dir}, {self.new_dir_description}"
        )


def parse_data_dir_mismatch(answer: str, current_dir: str) -> DataDirMismatch | None:
    """Parse the answer of `queries.ETCD_DATA_MISMATCH`; None if both are one directory."""
    others = sections(answer).get("other", [])
    if not others or not others[0].fields:
        return None
    return DataDirMismatch(current_dir, new_dir=others[0].fields[0], new_dir_modified=others[0].text.strip())


def data_dir_remedy(node: str, mismatch: DataDirMismatch, configuration: str, member_data_dirs: Iterable[str]) -> str:
    """Return the commands that resolve a mismatch, so that kubeadm starts etcd on its current data."""
    current_dir = mismatch.current_dir
    new_dir = mismatch.new_dir
    all_members_agree = set(member_data_dirs) == {current_dir}
    if not all_members_agree:  # ClusterConfiguration has one directory for all control plane nodes
        return _move_data_instructions(node, current_dir, new_dir)
    configmap = ("-n", "kube-system", "configmap", "kubeadm-config")
    has_data_dir_line = re.search(rf"(?m)^ +dataDir: {re.escape(new_dir)}$", configuration)
    if has_data_dir_line:
        return (
            f"{suggest.kubectl('get', *configmap, '-o', 'yaml')} |\n"
            f"  sed 's#dataDir: {new_dir}$#dataDir: {current_dir}#' | {suggest.kubectl('replace -f -')}"
        )
    return f"set etcd.local.dataDir to {current_dir}: {suggest.kubectl('edit', *configmap)}"


def _move_data_instructions(node: str, current_dir: str, new_dir: str) -> str:
    """Return commands that stop etcd, move its data, and start it again, on the old directory if a command fails."""
    # The kubelet runs etcd only while etcd.yaml is in manifests/.
    stop_etcd = "cd /etc/kubernetes && mv manifests/etcd.yaml ."
    start_etcd = "mv etcd.yaml manifests/"
    wait_for_db_lock = f"flock {current_dir}/member/snap/db true"

    # The new manifest is written first, so that a full disk stops the commands before any data has moved.
    write_new_manifest = f"cp -p etcd.yaml etcd.yaml.new && sed -i 's#{current_dir}$#{new_dir}#' etcd.yaml.new"
    use_new_manifest = "mv -f etcd.yaml.new etcd.yaml"

    # The data moves in two steps, because the current directory may be inside the new one.
    temp_dir = f"{new_dir}.new"
    move_data_to_temp_dir = f"mv -T {current_dir} {temp_dir}"
    set_aside_existing_dir = f"{{ [ ! -e {new_dir} ] || mv -T {new_dir} {new_dir}.old; }}"
    move_data_into_place = f"mv -T {temp_dir} {new_dir}"
    move_data_back = f"mv -T {temp_dir} {current_dir}"
    switch_or_roll_back = (
        f"if {set_aside_existing_dir} && {move_data_into_place}\n"
        f"  then {use_new_manifest}\n"
        f"  else {move_data_back}    # rolls back\n"
        "  fi"
    )

    return (
        f"other control plane nodes use a different directory, so move the data to {new_dir}. As root on {node}:\n"
        f"{stop_etcd} &&\n"
        f"  {write_new_manifest} &&\n"
        f"  {wait_for_db_lock} &&    # waits until etcd has exited\n"
        f"  {move_data_to_temp_dir} &&\n"
        f"  {switch_or_roll_back}\n"
        f"{start_etcd}"  # not after `&&`, so etcd also starts after a failure
    )


def with_version(configuration: str, version: str) -> str:
    """Change the cluster's version in a ClusterConfiguration."""
    return re.sub(r"(?m)^kubernetesVersion:.*$", f"kubernetesVersion: {version}", configuration)


def with_data_dir(configuration: str, path: str) -> str:
    """Change etcd's data directory in a ClusterConfiguration. Every other line stays as it is."""
    changed, replacements = re.subn(r"(?m)^( +dataDir: ).*$", lambda match: match[1] + path, configuration)
    if replacements != 1 or data_dir(changed) != path:
        raise FactUnreadable(
            f"kubeadm's ClusterConfiguration has {replacements} `dataDir:` lines, expected one",
            remedy=f"set etcd.local.dataDir to {path} with "
            f"`{suggest.kubectl('edit -n kube-system configmap kubeadm-config')}`, then resume",
        )
    return changed
