"""Probe pods on the simulated cluster.

The faults `network`, `udp`, `stale-rules` and `stale-dns` of a host fail their requests.
"""

from orchestrator.errors import ApiForbidden
from orchestrator.kube.model import PROBE_LABEL, DnsService, ProbeService
from orchestrator.maintenance.probe.facts import PAUSE_IMAGE, TRY_NETWORK
from orchestrator.maintenance.probe.kube_proxy import GENERATION_LABEL, KUBE_PROXY_LOG, POD_LABELS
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
            site.machines[pod.node].faults["stale-rules"] = True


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

    def create_pod(self, owner, node, image):
        site = self._site

        def create():
            name = f"orchestrator-probe-{site.version}"
            pod = site.add_pod("kube-system", name, node, labels={PROBE_LABEL: owner}, ready=False, grace_s=0)
            site.after(1.0, lambda: site._become_ready(pod))
            return pod.uid

        with self._asked("create_pod"):
            if why := site.pod_refusals.get("kube-system"):
                raise ApiForbidden(why, remedy="ask", status=403)
            return self._life.effect(("probe", node), create)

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
            KUBE_PROXY_LOG: self._kube_proxy_log,
        }

    def _kube_proxy_log(self):
        return section("log", text=WATCH_ERROR if "stale-rules" in self.machine.faults else "")

    def _try_network(self, _uid, _retry_timeout_s, *words):
        errors = (self._error(kind, address) for kind, address in zip(words[::3], words[1::3], strict=True))
        return "".join(f"@@request {number}\n {error}\n" for number, error in enumerate(errors))

    def _error(self, kind, address):
        faults = self.machine.faults
        if kind.startswith("record:") and "stale-dns" in faults:
            return "NXDOMAIN"
        is_stale = address == SERVICE_ADDRESS and "stale-rules" in faults
        return "no response" if "network" in faults or is_stale or (kind != "tcp" and "udp" in faults) else ""
