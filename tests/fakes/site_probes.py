"""Probe pods on the simulated cluster.

The faults `network`, `udp`, `stale-rules` and `stale-dns` of a host fail their requests.
"""

from orchestrator.errors import ApiForbidden
from orchestrator.kube.model import PROBE_LABEL, DnsService, ProbeService
from orchestrator.maintenance.probe.facts import PAUSE_IMAGE, TRY_NETWORK
from tests.fakes.site_parts import HostPart

SERVICE_ADDRESS = "198.19.128.53"
DNS_LABELS = {"k8s-app": "kube-dns"}


def add_dns(site, on=("cp-1",)):
    """Give the cluster CoreDNS and its Service."""
    site.add_service("kube-system", name="kube-dns", **DNS_LABELS)
    return site.add_deployment("kube-system", "coredns", 2, on=on, labels=DNS_LABELS)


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
        return {PAUSE_IMAGE: lambda _runtime: "@@image\n pause:3.10\n", TRY_NETWORK: self._try_network}

    def _try_network(self, _uid, _retry_timeout_s, *words):
        errors = (self._error(kind, address) for kind, address in zip(words[::3], words[1::3], strict=True))
        return "".join(f"@@request {number}\n {error}\n" for number, error in enumerate(errors))

    def _error(self, kind, address):
        faults = self.machine.faults
        if kind.startswith("record:") and "stale-dns" in faults:
            return "NXDOMAIN"
        is_stale = address == SERVICE_ADDRESS and "stale-rules" in faults
        return "no response" if "network" in faults or is_stale or (kind != "tcp" and "udp" in faults) else ""
