"""The checks that follow every stage. They use kubectl, SSH and etcdctl, and none of the program's code."""

import base64
import json
import shlex
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from lab import cluster, images
from lab.errors import LabError
from lab.upgrades import application
from lab.upgrades.answers import Answers
from tests.journeys import customized, writes
from tests.lab.etcd_database import ETCDCTL
from tests.lab.real import until

SECRET_NAME, SECRET_VALUE = "sample", "only-a-sample"
#: Shorter gaps are not downtime: a busy machine drops a request now and then, and the load balancer takes a few
#: seconds to notice that one API server has stopped.
SERVICE_TOLERANCE_S, API_TOLERANCE_S = 1.0, 5.0
_PROBE = Path(__file__).with_name("probe.py").read_text()
#: The empty files that flock(1) locks are not leftovers, nor are the markers that `undo` reads after a rebuild and
#: `etcd status` after a defragmentation. kube-proxy's rules are left out: they can outlast a deleted probe Service,
#: because an idle watch only notices with its next ping that the API's virtual IP has moved.
#: Source: apimachinery, `readIdleTimeoutSeconds`: 30 s.
_LEFT_ON_HOST = r"""
iptables-save | grep -v '^-A KUBE-' | grep -i -e orchestrator -e detour | sed 's/^/firewall rule /' || true
ls -d /var/lib/orchestrator/* /run/orchestrator-* /etc/kubernetes/orchestrator-* \
  /etc/systemd/system/*.d/orchestrator-* 2>&- | grep -v -e '\.lock$' -e /rebuilt- -e /etcd-defragmented || true
"""
_HOST_FINGERPRINT = """
find /etc/kubernetes /etc/apt/sources.list.d /var/lib/kubelet/config.yaml -path /etc/kubernetes/tmp -prune -o \
  -type f -exec sha256sum {} + 2>&- || true
{ dpkg-query -W kubeadm kubelet kubectl containerd; apt-mark showhold; rpm -qa; } 2>&- || true
for name in kubelet etcd kube-apiserver; do echo "$name has PID $(pidof $name)"; done
"""


@dataclass(frozen=True)
class Problem:
    check: str
    text: str


@dataclass
class Observations:
    """What was recorded while a stage ran."""

    screens: list
    services: dict  # workload -> its ServiceClient
    api: object  # an ApiClient
    budgets: object  # a BudgetWatch
    client_node: str  # where the ServiceClients run
    client_boot_id: str
    rewind: writes.Rewind | None = None
    before_refusal: set | None = None  # the cluster's fingerprint, if the stage must change nothing
    lost_a_host: bool = False


def check_outcome(journey, observed):
    """Return everything that is wrong after a stage. A check that cannot run is a problem too."""
    checks = {
        "services": _services_and_dns,  # first, because they must work at the moment when the command returns
        "refusal": _refusal,
        "etcd": _etcd,
        "writes": _writes,
        "secrets": _secrets,
        "new pod": _new_pod,
        "settings": lambda *_: customized.lost_settings(journey.site, journey.control_plane_nodes),
        "leftovers": _leftovers,
        "PDBs": _pdbs,
        "downtime": _downtime,  # last, to include outages that outlast the command
    }
    if not journey.setup.customized:
        del checks["settings"]
    if observed.lost_a_host:
        del checks["PDBs"], checks["downtime"]
    problems = []
    for name, check in checks.items():
        try:
            problems.extend(Problem(name, text) for text in check(journey, observed))
        except (LabError, AssertionError, OSError) as error:
            problems.append(Problem(name, f"cannot be checked: {error}"))
    return problems


def wait_for_services(journey):
    """Wait until every node's kube-proxy knows the applications that were just deployed."""
    until("the Services to answer on all nodes", lambda: not list(_services_and_dns(journey, None)))


def wait_for_hosts(journey):
    """Wait until the cluster has recovered from the outage of a host."""

    def has_recovered():
        readiness = _on_hosts(journey, "curl -sk -m 5 https://127.0.0.1:6443/readyz || :", journey.control_plane_nodes)
        pods = journey.site.real.attempt("wait", "pods", "-A", "--all", "--for=condition=Ready", "--timeout=0")
        return set(readiness.values()) == {"ok"} and pods.returncode == 0

    journey.site.real.until_ready(*journey.nodes)
    until("all API servers and pods to be ready", has_recovered)
    wait_for_services(journey)


def fingerprint(journey):
    """Return what a refusal must not change, as a set of lines."""
    lines = {
        f"{host}: {line}" for host, text in _on_hosts(journey, _HOST_FINGERPRINT).items() for line in text.splitlines()
    }
    objects = journey.site.real.read("nodes,deployments,daemonsets,poddisruptionbudgets", "-A")["items"]
    objects += journey.site.real.read("-n", "kube-system", "configmaps")["items"]
    for each in objects:
        content = json.dumps(each.get("spec") or each.get("data"), sort_keys=True)
        lines.add(f"{each['kind']} {each['metadata']['name']}: {content}")
    return lines


def _on_hosts(journey, script, hosts=None):
    hosts = hosts or journey.hosts
    with ThreadPoolExecutor(len(hosts)) as pool:
        return dict(zip(hosts, pool.map(lambda host: journey.site.access.ssh(host, script), hosts), strict=True))


def _service_name(app):
    return f"{application.NAME}.{app.namespace}.svc.cluster.local"


def _services_and_dns(journey, _):
    services = [f"{_service_name(app)}={app.address}:{application.PORT}" for app in journey.state.applications]
    script = shlex.join(["python3", "-c", _PROBE, journey.state.dns_server, *services])
    for host, failures in _on_hosts(journey, script, journey.nodes).items():
        yield from (f"from {host}: {line}" for line in failures.splitlines())


def _refusal(journey, observed):
    if observed.before_refusal is not None:
        yield from (f"changed: {line:.120}" for line in sorted(observed.before_refusal ^ fingerprint(journey)))


def _etcdctl(journey, arguments):
    answers = _on_hosts(journey, f"{ETCDCTL} {arguments} --write-out=json", journey.etcd_hosts)
    return {host: json.loads(answer) for host, answer in answers.items()}


def _etcd(journey, _):
    headers = {host: answer[0]["Status"]["header"] for host, answer in _etcdctl(journey, "endpoint status").items()}
    if len({header["cluster_id"] for header in headers.values()}) > 1:
        clusters = ", ".join(f"{host} {header['cluster_id']:x}" for host, header in headers.items())
        yield f"the members belong to different clusters: {clusters}"
        return
    running = {header["member_id"] for header in headers.values()}
    for host, answer in _etcdctl(journey, "member list").items():
        voters = {member["ID"] for member in answer["members"] if not member.get("isLearner")}
        if voters != running or len(answer["members"]) != len(running):
            yield f"{host} lists other members than the {len(running)} that run"

    hashes = []

    def hashed_the_same_range():
        """A hash covers the revisions since the last compaction, which may happen between the requests."""
        statuses = _etcdctl(journey, "endpoint status").values()
        revision = min(answer[0]["Status"]["header"]["revision"] for answer in statuses)
        hashes[:] = [answer[0]["HashKV"] for answer in _etcdctl(journey, f"endpoint hashkv --rev={revision}").values()]
        return len({each.get("compact_revision") for each in hashes}) == 1

    until("the members to have compacted the same revisions", hashed_the_same_range, 60)
    if len({each["hash"] for each in hashes}) > 1:
        yield "the members have different keys"


def _writes(journey, observed):
    acknowledged = list(journey.state.writes)  # the writer is still running
    names = journey.site.real.kubectl("-n", writes.NAMESPACE, "get", "configmaps", "-o", "name").split()
    present = {name.partition("/")[2] for name in names}
    yield from writes.write_problems(acknowledged, present, observed.rewind)
    if not acknowledged:
        yield "the client has not written anything"
    if observed.rewind:
        for write in acknowledged:
            if write.name not in present:
                journey.state.writes.remove(write)


def _secrets(journey, _):
    """Each API server has its own copy of the key, and listing decrypts every Secret."""
    access = journey.site.access
    for host in journey.control_plane_nodes:
        _, node = cluster.find_node(host)
        secrets = access.api(access.server_of(node)).get("/api/v1/secrets")["items"]
        values = [secret["data"]["value"] for secret in secrets if secret["metadata"]["name"] == SECRET_NAME]
        if values != [base64.b64encode(SECRET_VALUE.encode()).decode()]:
            yield f"{host} does not return the Secret {SECRET_NAME}"
    if not journey.setup.customized:
        return
    stored = access.ssh(journey.site.plane, f"{ETCDCTL} get /registry/secrets/default/{SECRET_NAME}")
    if "k8s:enc:aescbc:" not in stored:
        yield f"the Secret {SECRET_NAME} is not encrypted in etcd"


def _new_pod(journey, _):
    """The scheduler places a new pod, which reaches a Service by its name."""
    real, name = journey.site.real, f"check-{time.time_ns()}"
    url = f"http://{_service_name(journey.state.applications[0])}:{application.PORT}/"
    fetch = ["/bin/busybox", "timeout", "30", "/bin/busybox", "wget", "-q", "-O-", url]
    real.kubectl("run", name, f"--image={images.TEST_IMAGE}", "--restart=Never", "--command", "--", *fetch)
    try:
        until("a new pod to run", lambda: real.read("pod", name)["status"]["phase"] in ("Succeeded", "Failed"), 180)
        if real.read("pod", name)["status"]["phase"] == "Failed":
            yield f"a new pod cannot fetch {url}: {real.kubectl('logs', name).strip()}"
    finally:
        real.attempt("delete", "pod", name, "--timeout=60s")


def _leftovers(journey, _):
    real = journey.site.real
    for node in real.read("nodes")["items"]:
        if node["spec"].get("unschedulable"):
            yield f"{node['metadata']['name']} is cordoned"
    for lease in real.read("-n", "kube-system", "leases")["items"]:
        if lease["metadata"]["name"] == "kube-orchestrator" and lease["spec"].get("holderIdentity"):
            yield "the cluster's lock is held"
    yield from real.kubectl("get", "pods,services", "-A", "-l", "kube-orchestrator.io/probe", "-o", "name").split()
    for host, found in _on_hosts(journey, _LEFT_ON_HOST).items():
        yield from (f"{host}: {line}" for line in found.splitlines())
    for file in journey.home.glob("state/orchestrator/**/staging/*"):
        yield f"staged file {file.relative_to(journey.home)}"


def _announced(observed, workload):
    return any(screen.announces_downtime_of(workload) for screen in observed.screens)


def _pdbs(_, observed):
    for shortage in observed.budgets.so_far().shortages:
        if not _announced(observed, shortage.budget):  # each PDB has its workload's name
            yield f"{shortage.budget} had {shortage.ready} ready pods, and needs {shortage.needed}"


def boot_id(journey, host):
    """Ask the host, because a stage may delete its Node or restore an older one."""
    return journey.ssh(host, "cat /proc/sys/kernel/random/boot_id")


def _outside_own_reboot(journey, observed, answers):
    """Drop the requests that the clients made while their own node was cordoned for a reboot."""
    node = observed.client_node
    periods = [(each.since, each.until or time.time()) for each in journey.cordons if each.node == node]
    if not periods or boot_id(journey, node) == observed.client_boot_id:
        return answers
    return Answers.of(one for one in answers.each if not any(start <= one.asked_at <= end for start, end in periods))


def _downtime(journey, observed):
    for workload, client in observed.services.items():
        answers = _outside_own_reboot(journey, observed, client.stop())
        if answers.longest_outage_s > SERVICE_TOLERANCE_S and not _announced(observed, workload):
            yield f"{workload} was down for {answers.longest_outage_s:.0f} s, unannounced: {answers}"
    answers = observed.api.stop()
    announced = any(screen.announces_api_downtime for screen in observed.screens)
    if answers.longest_outage_s > API_TOLERANCE_S and not announced:
        yield f"the API was down for {answers.longest_outage_s:.0f} s, unannounced: {answers}"
