"""Create a cluster, wait until it is Ready, and remove it."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from lab import (
    aptsite,
    docker,
    flannel,
    host,
    kind,
    network,
    nodeimage,
    ownkernel,
    packaging,
    podnetwork,
    progress,
    registry,
    releasefiles,
    ssh,
    state,
)
from lab.errors import LabError
from lab.like import imitations
from lab.processes import attempt, wait_for
from lab.scratch import create as scratch
from lab.scratch import etcdfiles
from lab.scratch import image as scratch_image
from lab.state import Cluster, Node
from lab.upgrades.access import Access
from lab.vm import VirtualMachine

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

    from lab.docker import Docker
    from lab.layers import Image
    from lab.request import Request

#: The file with the range of each node's pods, in a cluster's directory.
POD_RANGES = "pod-ranges.json"
_HEALTHY_S = 180
_EMULATED_HEALTHY_S = 900
_BOOTED_S = 60
#: The node image has these for the lab's other images and machines. Neither Debian's base system nor the packages of
#: Kubernetes install them, so nothing may rely on them on a node.
_EXTRA_BINARIES = ("/usr/bin/busybox", "/usr/bin/jq", "/usr/bin/rsync", "/usr/bin/socat", "/usr/sbin/haproxy")


def up(request: Request) -> Cluster:
    """Start the requested cluster, or reuse an existing one. Return it once it is healthy."""
    host.check_machine()
    with state.lock(f"cluster-{request.name}"), state.starting():
        known = state.load(request.name)
        if known is not None and known.status == "up":
            return _reuse(known, request)
        if known is not None:
            progress.say(f"{request.name} was left half made: removing it first")
            _remove(known)
        host.ensure_tools()
        runs_on, image, balancer = _prepare(request)
        with state.lock("lab"):
            draft = request.cluster(slot=state.free_slot())
            _refuse_strangers(runs_on, draft)
            cluster = replace(draft, image=image).save()
            _serve(runs_on, cluster)
        maker = "kind" if cluster.by_kind else "the lab"
        with progress.step(f"creating {cluster.name} with {maker}, {cluster.shape} nodes"):
            _create(runs_on, cluster, balancer)
        return _finish(runs_on, cluster)


def _create(runs_on: Docker, cluster: Cluster, balancer_image: str) -> None:
    if cluster.by_kind:
        kind.create(runs_on, cluster, balancer_image=balancer_image)
    elif cluster.own_kernel:
        ownkernel.create(runs_on, cluster)
    elif cluster.like:
        imitations.create(runs_on, cluster)
    else:
        scratch.create(runs_on, cluster, balancer_image=balancer_image)


def down(name: str) -> bool:
    """Remove a cluster, even a partial one. Removing the last cluster also stops the lab's daemons."""
    with state.lock(f"cluster-{name}"):
        known = state.load(name)
        if known is not None:
            _remove(known)
    tidy()
    return known is not None


def tidy() -> None:
    """End what serves clusters when there is none left."""
    with state.lock("lab"), state.unused() as idle:
        if not idle:
            return
        aptsite.stop()
        registry.stop()
        runs_on = docker.current()
        if runs_on is not None:
            network.remove(runs_on)
        docker.stop()
        host.restore_limits(_limits_before())


def power(node: Node, cluster: Cluster, action: str) -> None:
    """Press the power button of a node: `off` is a cut of the power, not a shutdown."""
    if (virtual := VirtualMachine(cluster, node)).exists:
        if action in ("off", "cycle"):
            virtual.stop()
        if action in ("on", "cycle"):
            virtual.start()
        return
    runs_on = daemon()
    if action in ("off", "cycle") and node.name in _running(runs_on, cluster):
        runs_on.kill(runs_on.containers(cluster.name)[node.name])
        wait_for(
            f"{node.name} to be off",
            lambda: node.name not in _running(runs_on, cluster),
            timeout_s=30,
            remedy=f"docker inspect {node.name}",
        )
    if action in ("on", "cycle"):
        runs_on.run("start", node.name)
        if node.role == "load-balancer":
            return
        answer = ssh.command(cluster, node.name, ("true",))
        wait_for(
            f"{node.name} to answer",
            lambda: attempt(answer).returncode == 0,
            timeout_s=_BOOTED_S,
            remedy=f"docker logs {node.name}",
        )
        imitations.after_boot(runs_on, cluster, [node])


def cut(node: Node, cluster: Cluster, *, heal: bool) -> None:
    """Unplug a running node's network, or plug it in again."""
    runs_on = daemon()
    if node.name not in _running(runs_on, cluster):
        raise LabError(
            f"{node.name} is off; power it on to reconnect it",
            remedy=f"python -m lab power {node.name} on",
        )
    (network.heal if heal else network.cut)(_port(runs_on, cluster, node))


def _port(runs_on: Docker, cluster: Cluster, node: Node) -> str:
    virtual = VirtualMachine(cluster, node)
    return virtual.port if virtual.exists else network.port(runs_on, node.name)


def _is_cut(runs_on: Docker, cluster: Cluster, node: Node) -> bool:
    """Whether a running node is disconnected. False if it is stopping and no longer has a port."""
    try:
        return network.is_cut(_port(runs_on, cluster, node))
    except LabError:
        return False


def find_node(name: str) -> tuple[Cluster, Node]:
    """Find a node of any cluster by its name."""
    nodes = {node.name: (cluster, node) for cluster in state.clusters() for node in cluster.hosts()}
    if name not in nodes:
        known = ", ".join(nodes) or "none: python -m lab up"
        raise LabError(f"there is no node {name}", remedy=f"nodes are: {known}")
    return nodes[name]


def unhealthy(runs_on: Docker, cluster: Cluster) -> str:
    """Why a cluster is not healthy yet; empty when it is."""
    try:
        nodes = _kubectl(runs_on, cluster, "get", "nodes")["items"]
        pods = _kubectl(runs_on, cluster, "get", "deployments,daemonsets", "--all-namespaces")["items"]
    except LabError as error:
        return str(error)
    ready = {node["metadata"]["name"] for node in nodes if _condition(node, "Ready")}
    missing = [node.name for node in cluster.kubelets() if node.name not in ready]
    if missing:
        return f"{', '.join(missing)} not Ready"
    addons = [item for item in pods if item["metadata"]["namespace"] in ("kube-system", "kube-flannel")]
    waiting = [item["metadata"]["name"] for item in addons if not _available(item)]
    return f"{', '.join(waiting)} not available" if waiting else ""


def build(request: Request) -> Image:
    """Build the node image that the lab makes for a request, and everything else that takes long to build."""
    host.check_machine()
    host.ensure_tools()
    draft = request.cluster(slot=0)
    if draft.like:
        packaging.node_image(draft)  # builds what the imitation's image is made of
        return imitations.node_image(draft.like, draft.version)
    if draft.by_kubeadm:
        return packaging.node_image(draft)
    releasefiles.directory(draft.offered)
    return scratch_image.build(draft.version)


def _prepare(request: Request) -> tuple[Docker, str, str]:
    """Return the daemon, and the tags of the images for nodes and for a load balancer, loaded into it."""
    with ThreadPoolExecutor(1) as pool:
        starting = pool.submit(docker.ensure)
        if request.image:
            return starting.result(), request.image, ""
        node = build(request)
        runs_on = starting.result()
    balancer = runs_on.load(nodeimage.load_balancer()) if request.shape.control_planes > 1 else ""
    return runs_on, runs_on.load(node), balancer


def _serve(runs_on: Docker, cluster: Cluster) -> None:
    """Provide what nodes need around them: limits, the network with its guard, packages."""
    host.raise_limits(_limits_before())
    network.ensure(runs_on, sealed=not any(other.published for other in state.clusters()))
    if not cluster.published:
        packaging.serve(cluster)
    if cluster.scratch:
        etcdfiles.serve(cluster.offered)


def _limits_before() -> Path:
    return state.run_directory() / "limits-before.json"


def _reuse(known: Cluster, request: Request) -> Cluster:
    """Return a cluster that is up, when it is the one that was asked for and can be made healthy."""
    wanted = request.cluster(slot=known.slot)
    same = wanted.asked() == (*known.asked()[:-1], known.image if known.published else "")
    if not same:
        raise LabError(
            f"{known.name} is up with other settings: {known.shape}, {known.version or known.image},"
            f" offering {', '.join(known.offered)}, --packages {known.packages} {known.form}".rstrip(),
            remedy=f"python -m lab down --name {known.name}, or choose another --name",
        )
    runs_on = docker.ensure()
    if not unhealthy(runs_on, known):
        return known
    with progress.step(f"{known.name} is up but not healthy: starting what is stopped"):
        with state.lock("lab"):
            _serve(runs_on, known)
        if known.own_kernel:
            power(known.nodes()[0], known, "on")
        if known.containers:
            runs_on.run("start", *known.containers)
        imitations.after_boot(runs_on, known, known.kubelets())
        _wait_until_healthy(runs_on, known)
    return known


def _finish(runs_on: Docker, cluster: Cluster) -> Cluster:
    """Do what kind leaves to do: a pod network, ssh, packages, a power button; then wait."""
    containers = runs_on.containers(cluster.name)
    if containers:
        runs_on.run("update", f"--restart={imitations.restart_policy(cluster)}", *containers)
    with progress.step("pod network, ssh and packages on each node"):
        ranges = {} if cluster.published else _pod_ranges(runs_on, cluster)
        (cluster.directory / POD_RANGES).write_text(json.dumps(ranges, indent=1))
        nodes = [node for node in cluster.nodes() if node.role != "load-balancer"]
        with ThreadPoolExecutor() as pool:
            scripts = [_first_script(cluster, node, ranges) for node in nodes]
            keys = list(pool.map(lambda node, script: provision(runs_on, cluster, node, script), nodes, scripts))
        ssh.write(cluster, {node.name: key for node, key in zip(nodes, keys, strict=True)})
    if cluster.ordinary:
        _kubectl(runs_on, cluster, "apply", "--filename=-", stdin=flannel.manifest(dual_stack=cluster.own_kernel))
    with progress.step(f"waiting until {cluster.name} is healthy"):
        _wait_until_healthy(runs_on, cluster)
    return replace(cluster, status="up", containers=containers).save()


def provision(runs_on: Docker, cluster: Cluster, node: Node, script: str) -> str:
    """Run a script on a node, let the lab's key in, and return the node's public host keys."""
    key = f"cat > /root/.ssh/authorized_keys <<'KEY'\n{ssh.public_key()}KEY\n"
    script = f"mkdir -p -m 700 /root/.ssh\n{key}{script}cat /etc/ssh/ssh_host_*_key.pub\n"
    if (virtual := VirtualMachine(cluster, node)).exists:
        return virtual.run(script)
    return runs_on.run("exec", "-i", node.name, "sh", "-eu", stdin=script)


def _first_script(cluster: Cluster, node: Node, ranges: Mapping[str, str]) -> str:
    """Return the script that completes a node of a new cluster."""
    if cluster.published:
        return _published_script()
    if cluster.like == "kind":
        return f"ssh-keygen -A >&2\nsystemctl mask --now ssh >&2\n{node_script(cluster, node, ranges)}"
    if cluster.like:
        return node_script(cluster, node, ranges)
    return f"rm -f {' '.join(_EXTRA_BINARIES)}\n{node_script(cluster, node, ranges)}"


def _published_script() -> str:
    """Return the script that installs Debian's sshd, as published node images have none."""
    return (
        "{ apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends"
        " openssh-server && systemctl enable --now ssh; } >&2\n"
    )


def node_script(cluster: Cluster, node: Node, ranges: Mapping[str, str]) -> str:
    """Return the script that joins a node to the pod network, and shows it where packages are."""
    return podnetwork.script(cluster, node, ranges) + packaging.sources(cluster)


def _pod_ranges(runs_on: Docker, cluster: Cluster) -> dict[str, str]:
    """Node -> the addresses of its pods, once the controller manager has given them all out."""
    found: dict[str, str] = {}

    def complete() -> bool:
        listing = _kubectl(runs_on, cluster, "get", "nodes")["items"]
        found.update({item["metadata"]["name"]: item["spec"].get("podCIDR", "") for item in listing})
        return len(found) == len(cluster.kubelets()) and all(found.values())

    log = f"{cluster.directory}/kind.log" if cluster.by_kind else f"docker exec {cluster.nodes()[0].name} journalctl"
    wait_for("pod ranges of all nodes", complete, timeout_s=_HEALTHY_S, remedy=f"see {log}")
    return found


def _wait_until_healthy(runs_on: Docker, cluster: Cluster) -> None:
    reasons = [""]
    timeout_s = _EMULATED_HEALTHY_S if cluster.own_kernel else _HEALTHY_S

    def healthy() -> bool:
        reasons.append(unhealthy(runs_on, cluster))
        return not reasons[-1]

    try:
        wait_for(f"{cluster.name} to be healthy", healthy, timeout_s=timeout_s, pause_s=0.5, remedy="")
    except LabError as late:
        remedy = f"python -m lab down --name {cluster.name}; python -m lab up --name {cluster.name}"
        raise LabError(f"{late}; last: {reasons[-1]}", remedy=remedy) from None


def _kubectl(runs_on: Docker, cluster: Cluster, *args: str, stdin: str = "") -> dict[str, Any]:
    """Run kubectl on the first control plane node and return its output. Every node image has kubectl there."""
    args = (*args, "--output=json")
    if cluster.own_kernel:  # each start of kubectl takes seconds there
        return dict(json.loads(Access(cluster).kubectl("--request-timeout=60s", *args, stdin=stdin)))
    kubectl = (f"{cluster.binaries}/kubectl", f"--kubeconfig={cluster.admin_kubeconfig}", "--request-timeout=5s")
    return dict(json.loads(runs_on.run("exec", "-i", cluster.nodes()[0].name, *kubectl, *args, stdin=stdin)))


def _condition(item: Mapping[str, Any], kind_of: str) -> bool:
    conditions = item.get("status", {}).get("conditions", [])
    return any(entry["type"] == kind_of and entry["status"] == "True" for entry in conditions)


def _available(item: Mapping[str, Any]) -> bool:
    """Whether a Deployment or DaemonSet has all its desired pods."""
    status = item["status"]
    if item["kind"] == "DaemonSet":
        wanted: int = status["desiredNumberScheduled"]
        return wanted > 0 and status.get("numberAvailable", 0) == wanted
    return bool(status.get("availableReplicas", 0) == item["spec"]["replicas"])


def _refuse_strangers(runs_on: Docker, draft: Cluster) -> None:
    """Raise LabError where someone else's containers bear the names that ours would have."""
    taken = {node.name for node in draft.nodes()} & _strangers(runs_on, draft)
    if taken:
        raise LabError(
            f"containers named {', '.join(sorted(taken))} exist and are not the lab's",
            remedy="choose another name: python -m lab up --name OTHER",
        )


def _strangers(runs_on: Docker, cluster: Cluster) -> set[str]:
    """Names of containers that are not this cluster's."""
    everyone = runs_on.run("ps", "--all", f"--format={{{{.Names}}}} {{{{.Label {json.dumps(docker.LABEL)}}}}}")
    return {line.split()[0] for line in everyone.splitlines() if line.split()[1:] != [cluster.name]}


def _remove(cluster: Cluster) -> None:
    """Remove the virtual machine and containers of a cluster, and what is remembered of it, in this order."""
    host.check_machine()
    VirtualMachine(cluster, cluster.nodes()[0]).remove()
    runs_on = docker.ensure()

    def gone() -> bool:
        left = runs_on.containers(cluster.name)
        if left:
            runs_on.kill(*left.values())
            attempt(["docker", "rm", "--force", "--volumes", *left.values()], env=runs_on.env())
            return False
        return cluster.status == "up" or not any(_is_being_made(runs_on, cluster, node) for node in cluster.nodes())

    with progress.step(f"removing {cluster.name}"):
        wait_for(f"the nodes of {cluster.name} to be removed", gone, timeout_s=120, remedy="docker ps --all")
    cluster.forget()


def _is_being_made(runs_on: Docker, cluster: Cluster, node: Node) -> bool:
    """Whether the daemon is at work on a node's container, as it goes on to be when the lab is killed meanwhile.

    It does not list such a container, but its name is taken. Source: moby 20.10 `daemon.create`: the name is reserved
    first, the container registered last.
    """
    named = f"--name={node.name}", f"--label={docker.LABEL}={cluster.name}"
    tried = attempt(
        ["docker", "create", "--pull=never", "--network=none", *named, cluster.image, "true"], env=runs_on.env()
    )
    if not tried.returncode:
        runs_on.run("rm", node.name)
    return "is already in use" in tried.stderr and node.name not in _strangers(runs_on, cluster)


def daemon() -> Docker:
    """Return the Docker daemon that the clusters run on."""
    found = docker.current()
    if found is None:
        raise LabError("no Docker daemon is running", remedy="python -m lab up")
    return found


def table(clusters: Sequence[Cluster]) -> list[str]:
    """Lines that show clusters and their nodes."""
    runs_on = docker.current()
    lines = []
    for cluster in clusters:
        what = f"{cluster.version or cluster.image} {cluster.form}".rstrip()
        lines.append(f"{cluster.name}: {cluster.shape} nodes, {what}, {cluster.status}, {cluster.kubeconfig}")
        running = _running(runs_on, cluster)
        for node in cluster.hosts():
            condition = "on" if node.name in running else "off"
            if runs_on and condition == "on" and _is_cut(runs_on, cluster, node):
                condition = "on, network cut"
            lines.append(f"  {node.name:<34} {node.address:<16} {node.role:<14} {condition}")
    return lines


def _running(runs_on: Docker | None, cluster: Cluster) -> frozenset[str]:
    if runs_on is None:
        return frozenset()
    told = runs_on.run("ps", f"--filter=label={docker.LABEL}={cluster.name}", "--format={{.Names}}")
    virtual = (node.name for node in cluster.nodes() if VirtualMachine(cluster, node).running)
    return frozenset((*told.split(), *virtual))
