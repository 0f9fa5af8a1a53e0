"""Read a fleet file. `fleet.schema.json` of the package describes the same keys for editors.

As in playbooks, values stay text, exactly as written: `1.30` is a version.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

import yaml

from orchestrator.engine import window
from orchestrator.errors import BadUsage
from orchestrator.formats.yaml_file import (
    BOOLEANS,
    MAX_MISTAKES,
    Mistake,
    compose,
    format_mistakes,
    is_blank,
    keys_misplaced_under_vars,
    near,
    read_text,
)
from orchestrator.kube.durations import duration
from orchestrator.maintenance.automation.fleet.model import Fleet, FleetCluster, FleetStage, JobSettings
from orchestrator.maintenance.automation.in_cluster import pod
from orchestrator.maintenance.automation.playbooks.file import NAME as VARIABLE_NAME
from orchestrator.messages import suggest

TOP_KEYS = ("clusters", "stages", "jobs")
CLUSTER_KEYS = ("context", "kubeconfig", "config", "vars", "window", "secret", "env-secrets")
STAGE_KEYS = ("name", "clusters", "parallel", "soak", "approval")
JOB_KEYS = ("image", "namespace", "storage-class", "env-secrets")
#: A cluster's name becomes part of the names of its Job and its PVC, which have up to 63 characters.
CLUSTER_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,38}[a-z0-9])?")
MAX_PARALLEL = 100
#: As in Docker Compose, top-level keys with this prefix are ignored. They are a place for anchors.
EXTENSION = "x-"


def read_fleet(path: Path) -> Fleet:
    """Read and check a fleet file. The error lists each mistake with its line."""
    remedy = f"for the format, see: {suggest.orchestrator('help fleets')}"
    root, syntax_errors = compose(read_text(path, kind="fleet file", remedy=remedy))
    if syntax_errors:
        raise BadUsage(format_mistakes(path, syntax_errors), remedy=remedy)
    reader = _FleetReader(path.absolute().parent)
    fleet = reader.fleet(root)
    if reader.mistakes:
        raise BadUsage(format_mistakes(path, reader.mistakes), remedy=remedy)
    return fleet


class _FleetReader:
    """Builds a fleet from YAML nodes, and collects the mistakes."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.mistakes: list[Mistake] = []

    def fleet(self, root: yaml.Node | None) -> Fleet:
        if isinstance(root, yaml.MappingNode):
            root.value = [(key, value) for key, value in root.value if not self._text(key).startswith(EXTENSION)]
        fields = self._mapping(root, "a fleet file", TOP_KEYS)
        clusters_node = fields.get("clusters")
        if not isinstance(clusters_node, yaml.MappingNode) or not clusters_node.value:
            self._report(clusters_node or root, "`clusters` must have a line `NAME:` for each cluster")
            return Fleet({})
        name_nodes = {self._text(key): key for key, _ in clusters_node.value}
        clusters = {self._text(key): self._cluster(key, value) for key, value in clusters_node.value}
        self._report_duplicate_contexts(clusters, name_nodes)
        stages = self._stages(fields["stages"], name_nodes) if "stages" in fields else ()
        return Fleet(clusters, stages, self._jobs(fields.get("jobs")))

    def _report_duplicate_contexts(
        self, clusters: Mapping[str, FleetCluster], name_nodes: Mapping[str, yaml.Node]
    ) -> None:
        name_by_context: dict[tuple[str, Path | None], str] = {}
        for name, cluster in clusters.items():
            context = cluster.context, cluster.kubeconfig
            if context in name_by_context:
                self._report(name_nodes[name], f"`{name}` has the same context as `{name_by_context[context]}`")
            else:
                name_by_context[context] = name

    def _cluster(self, key: yaml.Node, node: yaml.Node) -> FleetCluster:
        name = self._text(key)
        fields = self._mapping(node, "a cluster", CLUSTER_KEYS)
        if not CLUSTER_NAME.fullmatch(name):
            rule = "use up to 40 lowercase letters, digits and dashes, and set `context` below it"
            self._report(key, f"`{name}` is not a valid name for a cluster: {rule}")
        variables = self._mapping(fields.get("vars"), "`vars`")
        for variable, value in variables.items():
            if not VARIABLE_NAME.fullmatch(variable):
                self._report(value, f"`{variable}` is not a valid variable name: use letters, digits and _")
        self._report_blank_keys(fields)
        self._report_overindented_keys(fields, variables)
        window_text = self._text(fields.get("window"))
        secret = self._text(fields.get("secret"))
        if window_text:
            try:
                window.check(window_text)
            except BadUsage as err:
                self._report(fields["window"], str(err))
        if secret and not pod.DNS_SUBDOMAIN.fullmatch(secret):  # never quote the value: it may be a credential
            self._report(fields["secret"], "`secret` must be the name of a Secret")
        return FleetCluster(
            name=name,
            context=self._text(fields.get("context")) or name,
            kubeconfig=self._path(fields.get("kubeconfig")),
            config=self._path(fields.get("config")),
            variables={variable: self._text(value) for variable, value in variables.items()},
            window=window_text,
            secret=secret or f"orchestrator-{name}",
            env_secrets=self._env_secrets(fields.get("env-secrets")),
        )

    def _report_blank_keys(self, fields: Mapping[str, yaml.Node]) -> None:
        """Report each key without a value, which would silently get its default."""
        for name, node in fields.items():
            if name in CLUSTER_KEYS and name != "vars" and is_blank(node):
                self._report(node, f"`{name}` has no value: set one, or remove the line")

    def _report_overindented_keys(self, fields: Mapping[str, yaml.Node], variables: Mapping[str, yaml.Node]) -> None:
        """Report each key of a cluster that seems to have ended up below `vars`."""
        suspects = {"window", "context"}
        for name in ("config", "kubeconfig"):
            value = self._text(variables.get(name))
            if _is_file(self._locate(value)):  # otherwise, it may well be a variable
                suspects.add(name)
        self.mistakes += keys_misplaced_under_vars(fields.get("vars"), suspects - set(fields))

    def _stages(self, node: yaml.Node, clusters: Mapping[str, yaml.Node]) -> tuple[FleetStage, ...]:
        if not isinstance(node, yaml.SequenceNode) or not node.value:
            self._report(node, "`stages` must be a list, such as `- clusters: [staging]`")
            return ()
        stages: list[FleetStage] = []
        stage_by_cluster: dict[str, str] = {}
        for number, item in enumerate(node.value, start=1):
            fields = self._mapping(item, "a stage", STAGE_KEYS)
            name = self._text(fields.get("name")) or str(number)
            if any(stage.name == name for stage in stages):
                self._report(item, f"there is already a stage named `{name}`")
            members = _as_list(fields.get("clusters"))
            if not members:
                self._report(item, "this stage has no `clusters`")
            for member in members:
                if len(self.mistakes) >= MAX_MISTAKES:
                    return ()
                cluster = self._text(member)
                if cluster not in clusters:
                    self._report(member, f"`{cluster}` is not listed under `clusters`{near(cluster, clusters)}")
                elif cluster in stage_by_cluster:
                    self._report(member, f"`{cluster}` is already in stage {stage_by_cluster[cluster]}")
                stage_by_cluster.setdefault(cluster, name)
            stages.append(self._stage(name, tuple(map(self._text, members)), fields))
        for cluster in clusters.keys() - stage_by_cluster.keys():
            self._report(clusters[cluster], f"`{cluster}` is in no stage")
        return tuple(stages)

    def _stage(self, name: str, clusters: tuple[str, ...], fields: Mapping[str, yaml.Node]) -> FleetStage:
        parallel = self._text(fields.get("parallel")) or "1"
        approval = self._text(fields.get("approval"))
        if not re.fullmatch(r"[0-9]{1,3}", parallel) or not 1 <= int(parallel) <= MAX_PARALLEL:
            self._report(fields["parallel"], f"`parallel` must be a number from 1 to {MAX_PARALLEL}")
            parallel = "1"
        if "approval" in fields and approval.lower() not in BOOLEANS:
            self._report(fields["approval"], "`approval` must be true or false")
        soak_s = self._soak_s(fields["soak"]) if "soak" in fields else 0.0
        return FleetStage(name, clusters, int(parallel), soak_s, BOOLEANS.get(approval.lower(), False))

    def _soak_s(self, node: yaml.Node) -> float:
        try:
            return duration(self._text(node), "soak")
        except BadUsage as err:
            self._report(node, f"{err}; {err.remedy}")
            return 0.0

    def _jobs(self, node: yaml.Node | None) -> JobSettings:
        fields = self._mapping(node, "`jobs`", JOB_KEYS)
        patterns = {"image": pod.IMAGE, "namespace": pod.DNS_LABEL, "storage-class": pod.DNS_SUBDOMAIN}
        values = {key: self._text(value) for key, value in fields.items() if key in patterns}
        for key, value in values.items():
            if not patterns[key].fullmatch(value):
                self._report(fields[key], f"`{value}` is not a valid {key}")
        settings = {key.replace("-", "_"): value for key, value in values.items()}
        return JobSettings(**settings, env_secrets=self._env_secrets(fields.get("env-secrets")))

    def _env_secrets(self, node: yaml.Node | None) -> tuple[str, ...]:
        names = tuple(map(self._text, _as_list(node)))
        if not all(map(pod.DNS_SUBDOMAIN.fullmatch, names)):  # never quote the value: it may be a credential
            self._report(node, "`env-secrets` must list the names of Secrets")
        return names

    def _path(self, node: yaml.Node | None) -> Path | None:
        """Return an existing file. A relative path starts at the fleet file."""
        if not (text := self._text(node)):
            return None
        path = self._locate(text)
        if not _is_file(path):
            self._report(node, f"{path} does not exist")
        return path

    def _locate(self, text: str) -> Path:
        return self._directory / os.path.expanduser(text)  # noqa: PTH111  Path raises for an unknown user

    def _text(self, node: yaml.Node | None) -> str:
        """Return the text of a scalar; "" if it is missing or null. Anything else is reported as a mistake."""
        if isinstance(node, yaml.ScalarNode) and "\0" not in node.value:
            return "" if node.tag.endswith(":null") else str(node.value).strip()
        if node is not None:
            self._report(node, "expected a single value")
        return ""

    def _mapping(self, node: yaml.Node | None, what: str, known: Sequence[str] = ()) -> dict[str, yaml.Node]:
        """Return the values by key, and report keys that are not `known`. Without `known`, any key is valid."""
        if node is None or node.tag.endswith(":null"):
            return {}
        if not isinstance(node, yaml.MappingNode):
            self._report(node, f"{what} must consist of lines such as `{known[0] if known else 'NAME'}: …`")
            return {}
        if known:
            self._report_unknown_keys(node, known)
        return {self._text(key): value for key, value in node.value}

    def _report_unknown_keys(self, node: yaml.MappingNode, known: Sequence[str]) -> None:
        for key, _ in node.value:
            name = self._text(key)
            if name not in known:
                hint = near(name, known) or ": use " + ", ".join(known)
                self._report(key, f"unknown key `{name}`{hint}")

    def _report(self, node: yaml.Node | None, why: str) -> None:
        self.mistakes.append((node.start_mark.line if node else 0, why))


def _as_list(node: yaml.Node | None) -> list[yaml.Node]:
    """Return the items of a YAML list. A single value counts as a list of one."""
    if node is None:
        return []
    return node.value if isinstance(node, yaml.SequenceNode) else [node]


def _is_file(path: Path) -> bool:
    return os.path.isfile(path)  # noqa: PTH113  Path raises for a name that is too long
