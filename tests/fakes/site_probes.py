"""Probe pods on the simulated cluster.

The faults `network`, `udp`, `stale-rules` and `stale-dns` of a host fail their requests. `subpath` fails
their mount, `mtu-in` and `mtu-out` lose large packets, and `closed-ports` lists NodePorts that its firewall drops.
"""

from orchestrator.errors import ApiForbidden
from orchestrator.kube.model import PROBE_LABEL, PROBE_VOLUME, Backend, DnsService, ProbeService, Service
from orchestrator.maintenance.health.probe.facts import PAUSE_IMAGE, POD_INTERFACE, SEND_PACKETS, TRY_NETWORK
from orchestrator.maintenance.health.probe.kube_proxy import GENERATION_LABEL, KUBE_PROXY_LOG, POD_LABELS
from tests.fakes.services import section
from tests.fakes.site_parts import HostPart

SERVICE_ADDRESS = "198.19.128.53"
#: Source: the log of kube-proxy 1.34.3.
WATCH_ERROR = (
    'E0104 02:08:10.331271   1 reflector.go:205] "Failed to watch" err="failed to list *v1.Node: Get '
    '\\"https://198.18.0.9:8443/api/v1/nodes?fieldSelector=metadata.name%3Dvm&limit=500&resourceVersion=0\\": '
    'dial tcp 198.18.0.9:8443: connect: network is unreachable" logger="UnhandledError" type="*v1.Node"'
)
DNS_LABELS = {"k8s-app": "kube-dns"}


def add_dns(site, on=("cp-1",)):
    """Give the cluster CoreDNS and its Service."""
    site.add_service("kube-system", name="kube-dns", **DNS_LABELS)
    return site.add_deployment("kube-system", "coredns", 2, on=on, labels=DNS_LABELS)


def add_node_port(site, app, port=30080, *, local=False):
    """Expose the pods of an application in the namespace default."""
    service = Service({"app": app}, local, namespace="default", name=app, internal_tcp=False, node_ports={port: ""})
    site.services.append(("default", service))


def _ready_pods(site, service):
    pods = (pod for pod in site.pods.values() if pod.namespace == service.namespace and pod.ready)
    return [pod for pod in pods if service.selector.items() <= pod.labels.items() and pod.deleting_since is None]


def node_port_error(machine, port):
    """Return the error of a connection to a port of this host; "" if it succeeds."""
    site = machine.site
    service = next((each for _, each in site.services if port in each.node_ports), None)
    pods = (
        [pod for pod in _ready_pods(site, service) if not service.local or pod.node == machine.name] if service else []
    )
    if port in machine.faults.get("closed-ports", ()) or (service and service.local and not pods):
        return "no response in 3s"
    return "" if pods and not any(pod.key in site.silent for pod in pods) else "Connection refused"


class KubeProxy:
    """kube-proxy's DaemonSet. It replaces one pod after another when kubeadm has upgraded the addons.

    Attributes:
        pod_s: How long the replacement of a pod takes.
        reaches_api: If not, the new pods are Ready, but their Service rules are stale.
        starts: If not, the first new pod crashes, which stalls the rollout.
    """

    def __init__(self, site):
        self._site, self.pod_s, self.reaches_api, self.starts = site, 10.0, True, True
        self._controller = site.add_controller("DaemonSet", "kube-system", "kube-proxy", 0, labels=POD_LABELS)
        self._controller.revision = site.addons
        for pod in site.controlled(self._controller):
            site.change_pod(pod.key, labels=self._labels())
        self._replace_at = None
        self._reconcile()

    def _labels(self):
        return POD_LABELS | {GENERATION_LABEL: self._site.addons}

    def _reconcile(self):
        site = self._site
        self._controller.revision = site.addons
        pods = site.controlled(self._controller)
        outdated = [pod for pod in pods if pod.labels != self._labels()]
        if outdated and all(pod.ready for pod in pods):
            self._replace_at = self._replace_at or site.wall() + self.pod_s
            if site.wall() >= self._replace_at:
                self._replace(outdated[0])
        site.after(1.0, self._reconcile)

    def _replace(self, pod):
        site, self._replace_at = self._site, None
        reason = "" if self.starts else "CrashLoopBackOff"
        site.change_pod(pod.key, labels=self._labels(), created=site.wall(), ready=self.starts, waiting_reason=reason)
        if not self.reaches_api:
            site.machines[pod.node].faults["stale-rules"] = "no API"


def leftovers(site):
    return [*site.probe_services, *(pod.key for pod in site.pods.values() if PROBE_LABEL in pod.labels)]


class SiteProbes:
    """`ProbeObjects`. Its requests go through a writer, so they fail like all others."""

    def __init__(self, site, writer, life):
        self._site, self._asked, self._life = site, writer._asked, life

    def dns_service(self):
        with self._asked("services"):
            return next((DnsService(each.selector) for _, each in self._site.services if each.name == "kube-dns"), None)

    def create_service(self, owner, dns):
        with self._asked("create_service"):
            self._life.effect(("probe_service",), lambda: self._site.probe_services.add(owner))
        return ProbeService("orchestrator-probe", (SERVICE_ADDRESS,))

    def create_pod(self, owner, node, image, *, with_mount=False):
        site = self._site

        def create():
            name = f"orchestrator-probe-{site.version}"
            pod = site.add_pod("kube-system", name, node, labels={PROBE_LABEL: owner}, ready=False, grace_s=0)
            if with_mount and "subpath" in site.machines[node].faults:
                error = f'failed to prepare subPath for volumeMount "{PROBE_VOLUME}" of container "pause"'
                site.change_pod(pod.key, waiting_reason="CreateContainerConfigError", waiting_message=error)
            else:
                site.after(1.0, lambda: site._become_ready(pod))
            return pod.uid

        with self._asked("create_pod"):
            if why := site.pod_refusals.get("kube-system"):
                raise ApiForbidden(why, remedy="ask", status=403)
            if with_mount and "volumes" in site.forbidden:
                raise ApiForbidden("a policy denies downwardAPI volumes", remedy="ask", status=403)
            return self._life.effect(("probe", node), create)

    def backends(self, service, _port_name):
        with self._asked("endpoints"):
            return tuple(Backend(*pod.endpoints[0], pod.node) for pod in _ready_pods(self._site, service))

    def selecting_policy(self, owner):
        with self._asked("policies"):
            policies = (each for each in self._site.policies if each.namespace == "kube-system")
            return next((each.policy for each in policies if each.selector.holds({PROBE_LABEL: owner})), "")

    def delete(self, owner):
        with self._asked("delete_probes"):
            self._site.probe_services.discard(owner)
            for pod in [pod for pod in self._site.pods.values() if pod.labels.get(PROBE_LABEL) == owner]:
                self._site.remove_pod(pod.key)


class ProbesOnHost(HostPart):
    def answers(self):
        return {
            PAUSE_IMAGE: lambda _runtime: "@@image\n pause:3.10\n",
            TRY_NETWORK: self._try_network,
            POD_INTERFACE: lambda _uid: section("mtu", text="1500") + section("addresses", text=self.machine.name),
            SEND_PACKETS: self._send_packets,
            KUBE_PROXY_LOG: self._kube_proxy_log,
        }

    def _kube_proxy_log(self):
        """It only keeps failing if it cannot reach the API. Otherwise the error is an old one."""
        faults = self.machine.faults
        timestamp = str(int(self.machine.site.wall())) if faults.get("stale-rules") == "no API" else "0"
        return section("log", text=WATCH_ERROR.replace("331271", timestamp) if "stale-rules" in faults else "")

    def _send_packets(self, size, node):
        """A probe pod's address is the name of its node."""
        faults = self.machine.site.machines[node].faults
        error = f"no response to a packet of {size} bytes" if "mtu-in" in faults else ""
        return section("packet", node, text="unreachable" if "network" in faults or "udp" in faults else error)

    def _try_network(self, _uid, _retry_timeout_s, *words):
        errors = (self._error(kind, address) for kind, address in zip(words[::3], words[1::3], strict=True))
        return "".join(f"@@request {number}\n {error}\n" for number, error in enumerate(errors))

    def _error(self, kind, address):
        faults = self.machine.faults
        if kind == "large" and "mtu-out" in faults:
            return "no response to a packet of 1500 bytes"
        if kind.startswith("record:") and "stale-dns" in faults:
            return "NXDOMAIN"
        is_stale = address == SERVICE_ADDRESS and "stale-rules" in faults
        return "no response" if "network" in faults or is_stale or (kind != "tcp" and "udp" in faults) else ""
