"""The API's virtual IP on the simulated cluster, with keepalived or kube-vip."""

from urllib.parse import urlsplit

from orchestrator.maintenance.kubeadm.api_address import steps
from orchestrator.maintenance.kubeadm.api_address.facts import ADDRESS, KEEPALIVED, KUBE_VIP
from tests.fakes.services import section
from tests.fakes.site_parts import HostPart, ScriptFailed

VIRTUAL_IP = "198.18.0.100"


def use_virtual_ip(site, manager, *nodes):
    """Run the manager on these control plane nodes, or on all. The first one holds the address."""
    machines = [machine for machine in site.planes() if not nodes or machine.name in nodes]
    for machine in machines:
        machine.virtual_ip.manager, machine.virtual_ip.runs, machine.virtual_ip.enabled = manager, True, True
    machines[0].virtual_ip.holds = True


def holders(site):
    return [name for name, machine in (site.machines | site.spares).items() if machine.virtual_ip.holds]


class AddressOnHost(HostPart):
    """The address only moves when a command hands it over, so that tests see a missing handover.

    Attributes:
        timer: When the host starts keepalived by itself; None without a timer.
        checks_api: keepalived has a `track_script`.
        balances: HAProxy listens on the port of the address.
        takes_over: Its manager takes the address when another host releases it.
        preempts: Its keepalived takes the address back when it starts.
        stale: It has connections on the address, which it has lost.
        released_while_serving: For each handover, whether the host's API server was still up.
    """

    def __init__(self, machine):
        super().__init__(machine)
        self.manager, self.timer, self.checks_api = "", None, True
        self.runs = self.enabled = self.holds = self.balances = self.preempts = self.stale = False
        self.released_while_serving = []
        self.interface, self.takes_over = "eth0", True

    def answers(self):
        return {ADDRESS: self._describe}

    def commands(self):
        return {
            steps.HAND_OVER: self.hand_over,
            steps.START_KEEPALIVED: self.start_keepalived,
            steps.CLOSE_STALE_CONNECTIONS: self.close_stale_connections,
            steps.DISABLE_KEEPALIVED: self.disable_keepalived,
        }

    def _describe(self, *_urls):
        own = [self.machine.address, *([VIRTUAL_IP] if self.holds else [])]
        parts = [
            section("endpoint", self.site.endpoint, "api.example.org", text=VIRTUAL_IP),
            section("addresses", text="\n".join(f"2: eth0    inet {address}/24 scope global" for address in own)),
            section("links", text=f"1: lo: <LOOPBACK,UP>\n2: {self.interface}: <BROADCAST,UP>"),
            section("connected", text=f"[::ffff:{VIRTUAL_IP}]" if self.holds or self.stale else ""),
        ]
        if self.manager == KUBE_VIP:
            parts.append(section("kube-vip", text=f"address={VIRTUAL_IP}"))
        if self.manager == KEEPALIVED:
            parts.append(section("unit", text="active" if self.runs else "inactive"))
            parts.append(section("enabled", text="enabled" if self.enabled else "disabled"))
            words = ["virtual_ipaddress", VIRTUAL_IP, "}", *(["track_script"] if self.checks_api else [])]
            parts.append(section("keepalived-words", text="\n".join(words)))
        if self.balances:
            parts.append(section("balancer", text=f"*:{urlsplit(self.site.endpoint).port}"))
        if self.timer is not None:
            parts.append(section("timer"))
        return "".join([*parts, section("end")])

    def hand_over(self, manager, pause_s, **_):
        others = [m.virtual_ip for m in self.site.planes() if m is not self.machine and m.on and m.virtual_ip.runs]
        if not others[0].takes_over:
            self.holds = manager == KEEPALIVED  # the script starts it again
            raise ScriptFailed(f"no other host took over {VIRTUAL_IP}")
        self.holds, others[0].holds = False, True
        self.released_while_serving.append(self.machine.up("kube-apiserver"))
        if manager == KEEPALIVED:
            self.runs = False
            self.timer = timer = self.site.wall() + float(pause_s)
            self.site.after(float(pause_s), lambda: self.timer == timer and self.start_keepalived())

    def start_keepalived(self, **_):
        self.runs, self.timer = True, None
        if self.preempts:
            self.take_address()

    def take_address(self):
        for other in (machine.virtual_ip for machine in self.site.planes()):
            if other.holds and other is not self:
                other.holds, other.stale = False, True
        self.holds = True

    def close_stale_connections(self, **_):
        self.stale = False

    def disable_keepalived(self, **_):
        self.runs, self.enabled, self.timer = False, False, None
