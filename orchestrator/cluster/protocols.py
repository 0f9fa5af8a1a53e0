"""A cluster together with its hosts, as steps use it: `ClusterReader` reads, `ClusterWriter` also changes."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.facts.sections import Query
from orchestrator.cluster.stores import OpenStore, ReadOnlyStore, Store
from orchestrator.engine.host import Completed, Host
from orchestrator.kube.model import (
    Answer,
    Backend,
    DnsService,
    FieldManagerUse,
    LeaseRenewal,
    LoadBalancer,
    ProbeService,
    Service,
    WebAnswer,
)
from orchestrator.kube.protocols import KubeReader, KubeWriter

if TYPE_CHECKING:
    from orchestrator.kube.discovery import ResourceType
    from orchestrator.kube.kubeconfig import Choice
    from orchestrator.kube.objects import ApiObjects
    from orchestrator.kube.openapi import OpenApiDocument
    from orchestrator.kube.records import RecordStore


@dataclass(frozen=True, slots=True)
class JobId:
    """The ID of a command on a host that continues when the connection breaks."""

    plan: str  # the plan's unique name, by which a resumed run finds the command again
    step: str


@dataclass(frozen=True, slots=True)
class JobStatus:
    """The status of such a command."""

    state: str  # `absent`, `running`, `ended`, `late` (killed after its timeout), or `vanished` (no exit status)
    rc: int = -1  # the exit status, in the state `ended`

    @property
    def succeeded(self) -> bool:
        """The command exited with status 0."""
        return self.state == "ended" and self.rc == 0


class CheckSource(Protocol):
    """What health checks read."""

    def api_groups(self) -> frozenset[str]:
        """Return the names of the API groups."""

    def resource_types(self) -> tuple[ResourceType, ...]:
        """Return the kinds whose objects can be listed."""

    def openapi(self, api_version: str) -> OpenApiDocument:
        """Read the schemas of a group version, such as `apps/v1`, without retries."""

    def manifests(self, path: str, *, selector: str = "", name: str = "") -> list[dict[str, Any]]:
        """List objects of any kind: all, by label selector, or the one with this name."""

    def read_service(self, namespace: str, service: str, path: str) -> WebAnswer:
        """Send one GET request to `[https:]NAME:PORT` through the API server's proxy."""

    def read_url(self, url: str) -> WebAnswer:
        """Send one GET request from this machine."""

    def run_check(self, command: str, directory: str) -> Completed:
        """Run the user's shell command on this machine. kubectl in it reaches this cluster."""


class ProbeObjects(Protocol):
    """Creates and deletes the temporary pods and Services that test nodes. `owner` is the value of their label."""

    def dns_service(self) -> DnsService | None:
        """Return the Service of the cluster's DNS servers; None if there is none."""

    def create_service(self, owner: str, dns: DnsService) -> ProbeService:
        """Create another Service for the DNS servers, on TCP port 53."""

    def create_pod(self, owner: str, node: str, image: str, *, with_mount: bool = False) -> str:
        """Create a pod on a node, even a cordoned one, from an image that is already there. Return its UID."""

    def backends(self, service: Service, port_name: str) -> tuple[Backend, ...]:
        """Return the ready endpoints of one port of a Service."""

    def selecting_policy(self, owner: str) -> str:
        """Return the kind and name of a network policy that can select this owner's pods; "" if none is known."""

    def delete(self, owner: str) -> None:
        """Delete this owner's objects, and any that a killed process left more than ten minutes ago."""


class ClusterReader(KubeReader, CheckSource, Protocol):
    """Reads a cluster and its hosts."""

    def load_balancers(self) -> tuple[LoadBalancer, ...]:
        """List the Services of type LoadBalancer, except kube-vip's: it ignores the label that excludes a node."""

    def deschedulers(self) -> tuple[str, ...]:
        """Return `namespace/name` of each active descheduler, as far as the user may list them."""

    def ask(self, node: str, query: Query, *args: str, stdin: Path | None = None) -> str:
        """Run a query on the node's host, with a file of this machine as input. The answer may be one second old."""

    def layout(self, node: str) -> HostLayout:
        """Return where things are on the node's host. The host is asked once."""

    def job_status(self, node: str, job: JobId) -> JobStatus:
        """Return the status of a command that was started on the node's host earlier."""

    def kubelet_lease(self, node: str) -> LeaseRenewal | None:
        """Return when the node's kubelet last renewed its lease; None if there is no lease."""

    def ask_kubelet(self, node: str) -> Answer:
        """Have the API server check once whether the node's kubelet responds."""

    def kubelet_failure(self, node: str) -> str:
        """Return why the API server cannot reach the node's kubelet; "" if it can."""

    def ask_whether_up(self, node: str) -> Answer:
        """Try once to connect to the node's host."""

    def running_pods(self, node: str) -> tuple[str, ...]:
        """Return the keys of the pods that the node's kubelet runs. The API may no longer know them."""

    def leader_lease(self, component: str) -> LeaseRenewal | None:
        """Return when the leader of a component last renewed its lease; None if there is no leader."""

    def ping_api(self) -> None:
        """Send one authorized read to the API server, without retries."""

    def kubeadm_configuration(self) -> str:
        """Return kubeadm's ClusterConfiguration as YAML; "" if there is none."""

    def deprecated_apis_in_use(self) -> tuple[str, ...] | None:
        """Return the requested APIs that will be removed, as `GROUP/VERSION/RESOURCE@RELEASE`; None if forbidden."""

    def component_configuration(self, component: str) -> str | None:
        """Return the configuration of `kubelet` or `kube-proxy` for nodes as YAML; "" if none, None if forbidden."""

    def object_counts(self) -> Mapping[str, int] | None:
        """Return the number of objects of each `RESOURCE.GROUP`; None if forbidden."""

    def field_manager_uses(self, versions: Iterable[str]) -> tuple[FieldManagerUse, ...] | None:
        """Return the field managers that used these APIs, each `GROUP/VERSION[/RESOURCE]`.

        Return None if some of the objects may not be read.
        """

    def local_file(self, name: str) -> Path | None:
        """Return the path of a file that was downloaded from a host before; None if there is none."""

    def local_path(self, name: str) -> Path:
        """Return the path for a downloaded file on this machine. The file may not exist."""

    def read_store(self, url: str, node: str, open_store: OpenStore) -> ReadOnlyStore:
        """Open a backup destination for reading. `node:` in its URL means the host of `node`."""


class ClusterWriter(ClusterReader, KubeWriter, Protocol):
    """Changes a cluster and its hosts."""

    def host(self, node: str) -> Host:
        """Return the node's host. Its commands are recorded with the run. Earlier answers are not reused."""

    def chosen_context(self) -> Choice:
        """Return the context of the kubeconfig that leads to this cluster."""

    def this_machine(self, env: Mapping[str, str]) -> Host:
        """Return the machine of this process, for the operator's own commands. `env` is their environment."""

    def run_to_completion(
        self,
        node: str,
        argv: Sequence[str],
        job: JobId,
        *,
        timeout_s: float,
        restart: bool = False,
        report_earlier_failure: bool = False,
        on_line: Callable[[str], None] | None = None,
        on_unreachable: Callable[[Exception, float], None] | None = None,
    ) -> Completed:
        """Run a command on the node's host to completion, even if the connection breaks.

        If this `job` was started before:
        - and still runs, the call waits for it.
        - and succeeded, it only starts again with `restart`, which is for changes that were undone.
        - and failed, it starts again. With `report_earlier_failure`, a failure that no caller has seen yet is returned
          instead. Do not combine this with `restart`, which it overrides.

        `on_line` receives each line of output. `on_unreachable` is called after each failure to reach the host.
        """

    def probes(self) -> ProbeObjects:
        """Return a client for the temporary pods and Services that test nodes."""

    def records(self) -> RecordStore:
        """Return the cluster's holds and rollouts."""

    def reload_credentials(self) -> None:
        """Read the kubeconfig again, because the run may have changed its certificates."""

    def objects(self) -> ApiObjects:
        """Return a client that reads and writes objects of any kind."""

    def store(self, url: str, node: str, open_store: OpenStore) -> Store:
        """Open a backup destination for writing, like `read_store`."""

    def download(self, node: str, path: str, name: str, *, timeout_s: float, verify_checksum: bool = True) -> Path:
        """Download a file from the node's host. `local_file` finds it later.

        `verify_checksum=False` skips the comparison of checksums, for files that contain their own.
        """
