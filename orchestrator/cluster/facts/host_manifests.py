"""The static pod manifests of a host. Pure.

Scripts do not parse manifests. The values that they need are parsed here, and passed in an environment variable.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from orchestrator.cluster.facts import etcd_config
from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.sections import Section, define, sections
from orchestrator.shell import script

#: The files that define static pods. With the argument `moved`, also those that were moved away by hand.
HOST_MANIFESTS = define("manifests", script(__file__, "read_manifests.sh"), 30.0)
STATIC_POD_DIRECTORY = "/etc/kubernetes/manifests"
#: The variable that `manifest_values.sh` reads.
MANIFEST_VALUES_VARIABLE = "ORCHESTRATOR_MANIFEST_VALUES"
#: Precedes the name of a component whose manifest was moved by hand. `maintenance/etcd/manifests.sh` contains it.
MOVED_PREFIX = "moved-by-hand/"
#: The flags that scripts get. They become arguments of `env`, so none of them may hold a secret.
_FLAGS = frozenset({
    "advertise-address", "allow-privileged", "encryption-provider-config", "etcd-prefix", "etcd-servers",
    "feature-gates", "runtime-config", "secure-port", "service-cluster-ip-range",
})  # fmt: skip
#: The same for flags that refer to a file. Scripts get the file's path on the host.
_FILE_FLAGS = frozenset({
    "cert-file", "client-ca-file", "etcd-cafile", "etcd-certfile", "etcd-keyfile", "key-file",
    "kubelet-client-certificate", "peer-cert-file", "peer-key-file", "peer-trusted-ca-file",
    "tls-cert-file", "trusted-ca-file",
})  # fmt: skip


class _Row(NamedTuple):
    """A value for scripts, such as `etcd data-dir /var/lib/etcd`."""

    subject: str  # a component, with or without MOVED_PREFIX, or the path of a manifest
    key: str
    value: str


@dataclass(frozen=True, slots=True)
class HostManifests:
    """The manifests on one host, in the order of their paths."""

    active: tuple[Manifest, ...] = ()  # every file that the kubelet reads, whatever its extension, valid or not
    moved_by_run: tuple[Manifest, ...] = ()  # those that an unfinished run has moved out of the kubelet's directory
    #: Component -> the files elsewhere that define it, if the kubelet's directory lacks its manifest.
    moved_by_hand: Mapping[str, tuple[Manifest, ...]] = field(default_factory=dict)

    def of(self, component: str) -> Manifest | None:
        """Return the manifest of one of kubeadm's components, also while a run has moved it aside."""
        return next(
            (each for each in (*self.active, *self.moved_by_run) if each.path.endswith(f"/{component}.yaml")), None
        )

    def duplicates(self, component: str) -> tuple[Manifest, ...]:
        """Return the other files that define a component's pod. The kubelet runs only one pod of that name."""
        standard_path = f"{STATIC_POD_DIRECTORY}/{component}.yaml"
        return tuple(each for each in self.active if each.pod_name == component and each.path != standard_path)

    def script_values(self) -> str:
        """Return the lines `SUBJECT KEY VALUE` for `manifest_values.sh`."""
        rows: list[_Row] = []
        for component in STATIC_PODS:
            rows += self._component_rows(component)
            rows += self._moved_by_hand_rows(component)
        lines = [" ".join(row) for row in rows if row.value]
        return "\n".join(line for line in lines if line.isprintable())

    def _component_rows(self, component: str) -> Iterator[_Row]:
        if manifest := self.of(component):
            yield from _manifest_rows(component, manifest)
        yield from self._identity_rows(component)
        for each in self.duplicates(component):
            yield _Row(component, "duplicate", each.path)

    def _identity_rows(self, component: str) -> Iterator[_Row]:
        """Yield what scripts need to tell a component's pod from others, such as `etcd` from `etcd-backup`."""
        for each in (*self.active, *self.moved_by_run):
            if each.path.endswith(f"/{component}.yaml"):
                yield _Row(component, "uid", str(each.metadata.get("uid") or ""))
                if component == "etcd":  # by path, because the active manifest and one that a run moved may differ
                    yield _Row(each.path, "data-dir", each.data_dir)
            elif each.pod_name.startswith(f"{component}-"):
                yield _Row(component, "similar-pod", each.pod_name)

    def _moved_by_hand_rows(self, component: str) -> Iterator[_Row]:
        """List the files that may be the component's manifest. Their values are only reliable if they all agree."""
        subject = MOVED_PREFIX + component
        candidates = self.moved_by_hand.get(component, ())
        for each in candidates:
            yield _Row(subject, "candidate", each.path)
        are_identical = len({each.text for each in candidates}) == 1
        if are_identical:
            yield from _manifest_rows(subject, candidates[0])


def _manifest_rows(subject: str, manifest: Manifest) -> Iterator[_Row]:
    yield _Row(subject, "path", manifest.path)
    yield _Row(subject, "image", manifest.image)
    yield _Row(subject, "data-dir", manifest.data_dir)
    for name, value in manifest.flags:
        if name in _FLAGS:
            yield _Row(subject, f"--{name}", value)
        elif name in _FILE_FLAGS:
            yield _Row(subject, f"--{name}", manifest.host_path(value) or value)


def parse_host_manifests(answer: str) -> HostManifests:
    """Parse the answer to HOST_MANIFESTS."""
    parts = sections(answer)
    moved = {}
    for component in STATIC_PODS:
        candidates = sorted(map(_manifest, parts.get(f"moved-{component}", ())), key=lambda each: each.path)
        # Source: kubeadm labels its static pods with `component`.
        moved[component] = tuple(each for each in candidates if each.labels.get("component") == component)
    return HostManifests(
        active=tuple(map(_manifest, parts.get("pod", ()))),
        moved_by_run=tuple(map(_manifest, parts.get("aside", ()))),
        moved_by_hand={component: files for component, files in moved.items() if files},
    )


def script_environment(argv: Sequence[str], ask: Callable[..., str]) -> dict[str, str]:
    """Return the environment variables that a script needs from its host's files.

    A script gets a variable if its text mentions the variable's name. `ask(query, *words)` runs a query on the host.
    """

    def script_uses(text: str) -> bool:
        return any(text in arg for arg in argv)  # `argv` is `sh -c SCRIPT …`, with the script's whole text

    if etcd_config.ETCD_CONFIGS.script in argv:  # this function runs that query itself, and must not recurse
        return {}
    variables = {}
    may_have_config_file = True  # unless etcd's manifest shows otherwise, which saves a query
    if script_uses(MANIFEST_VALUES_VARIABLE):
        answer = ask(HOST_MANIFESTS, "moved") if script_uses(MOVED_PREFIX) else ask(HOST_MANIFESTS)
        manifests = parse_host_manifests(answer)
        variables[MANIFEST_VALUES_VARIABLE] = manifests.script_values()
        if etcd_manifest := manifests.of("etcd"):
            may_have_config_file = _uses_config_file(etcd_manifest)
    if script_uses(etcd_config.CONFIG_VALUES_VARIABLE) and may_have_config_file:
        configs = etcd_config.parse_etcd_configs(ask(etcd_config.ETCD_CONFIGS))
        variables[etcd_config.CONFIG_VALUES_VARIABLE] = etcd_config.script_values(configs)
    return variables


def _uses_config_file(etcd: Manifest) -> bool:
    return bool(etcd.flag("config-file")) or "ETCD_CONFIG_FILE" in etcd.variables


def _manifest(section: Section) -> Manifest:
    return Manifest(" ".join(section.fields), f"{section.text}\n")
