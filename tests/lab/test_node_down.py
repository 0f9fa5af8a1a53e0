"""A node loses its power with every kind of pod on it: what becomes of them, and when, with and without `node lost`.

`pytest -s` prints what happened as tables, for docs/reference/measurements.md.
"""

import json
import shutil
import time
from dataclasses import dataclass, field
from types import SimpleNamespace

import pytest

from lab import gobuild, progress, ssh
from lab.processes import wait_for
from tests.api.command import Command
from tests.lab.real import (
    WORKER,
    WORKER2,
    Place,
    claimed,
    controller,
    disk_of,
    has_failed,
    job,
    lab,
    mounting,
    pod,
    rather_on,
    ready,
    service,
    serving,
)

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
DRIVER = "volumes.lab"
STATIC_POD = "/etc/kubernetes/manifests/static.yaml"
UNIT = """[Service]
ExecStart=/usr/local/bin/volumes
Restart=always
[Install]
WantedBy=multi-user.target
"""
#: Everything that has pods on the node, by what its pods are called.
KINDS = (
    "deployment",
    "deployment-volume",
    "statefulset",
    "statefulset-volume",
    "statefulset-disk",
    "daemonset",
    "job",
    "bare",
    "static",
)
#: Pods with rules of their own, which only the outage without help has.
SPECIAL = ("tolerates-20s", "tolerates-always", "selects-node", "names-node", "job-without-retry", "job-that-waits")
#: What Kubernetes moves away after some time.
MOVED = tuple(kind for kind in KINDS if kind not in ("daemonset", "static"))
SETS = ("statefulset", "statefulset-volume", "statefulset-disk")
#: Kubernetes evicts pods this long after their node has become unreachable.
TOLERATION_S = 300
#: Seconds without power.
AWAY_S = 390
LOST, FOUND = ("node", "lost", WORKER, "--yes"), ("node", "found", WORKER, "--yes")


# ---- what runs there ------------------------------------------------------------------------------------------------


def here(name, *, volume=False):
    """A pod's specification: rather on the first worker than on the other."""
    spec = {**serving(name), "affinity": rather_on(WORKER)}
    return mounting(spec, name) if volume else spec


def objects(namespace):
    return [
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "CSIDriver",
            "metadata": {"name": DRIVER},
            "spec": {"attachRequired": True},
        },
        *claimed(namespace, "deployment-volume", {"csi": {"driver": DRIVER, "volumeHandle": "one"}}),
        *claimed(namespace, "statefulset-volume", {"csi": {"driver": DRIVER, "volumeHandle": "two"}}),
        *claimed(namespace, "statefulset-disk", disk_of(WORKER)),
        service("deployment"),
        controller("Deployment", "deployment", here("deployment")),
        controller("Deployment", "deployment-volume", here("deployment-volume", volume=True)),
        controller("StatefulSet", "statefulset", here("statefulset"), serviceName="none"),
        controller("StatefulSet", "statefulset-volume", here("statefulset-volume", volume=True), serviceName="none"),
        controller("StatefulSet", "statefulset-disk", here("statefulset-disk", volume=True), serviceName="none"),
        controller("DaemonSet", "daemonset", serving("daemonset")),
        job("job", here("job")),
        pod("bare", here("bare")),
    ]


def special_objects():
    def deployment(name, **more):
        return controller("Deployment", name, {**here(name), **more})

    silence = {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute"}
    return [
        deployment("tolerates-20s", tolerations=[{**silence, "tolerationSeconds": 20}]),
        deployment("tolerates-always", tolerations=[silence]),
        deployment("selects-node", nodeSelector={"kubernetes.io/hostname": WORKER}),
        deployment("names-node", nodeName=WORKER),
        job("job-without-retry", here("job"), backoffLimit=0),
        job("job-that-waits", here("job"), podReplacementPolicy="Failed"),
    ]


def install_driver(real, node):
    """A CSI driver as a service of the node, since its pod would be lost with the node."""
    program = (gobuild.volumes() / "volumes").read_bytes()
    lab("ssh", node, "--", "cat > /usr/local/bin/volumes && chmod 755 /usr/local/bin/volumes", stdin=program)
    lab("ssh", node, "--", "cat > /etc/systemd/system/volumes.service", stdin=UNIT.encode())
    real.ssh(node, "systemctl daemon-reload && systemctl enable --quiet --now volumes")


# ---- what becomes of it ---------------------------------------------------------------------------------------------


@dataclass
class Timeline:
    """What changed since the power went, by kind of pod: seconds, and what was seen."""

    place: Place
    title: str
    began: float = field(default_factory=time.monotonic)
    events: dict[str, list[tuple[int, str]]] = field(default_factory=dict)

    def __post_init__(self):
        self._first, self._seen = {}, {}
        self.look()

    def look(self):
        """Read the pods, and do what a storage system does: attach what is to be attached."""
        found = self.place.read("pods,nodes,endpointslices,volumeattachments")["items"]
        seconds = round(time.monotonic() - self.began)
        for each in found:
            if each["kind"] == "VolumeAttachment" and not each.get("status", {}).get("attached"):
                patch = ("--subresource=status", "--type=merge", '--patch={"status":{"attached":true}}')
                self.place.real.attempt("patch", "volumeattachment", each["metadata"]["name"], *patch)
            if each["kind"] == "EndpointSlice":
                self._tell(seconds, "service", "service", "sends requests" if serves(each) else "sends none")
            if each["kind"] == "Node" and each["metadata"]["name"] == WORKER:
                self._tell(seconds, "node", "node", "Ready" if ready(each) else "not Ready")
        pods = {each["metadata"]["uid"]: each for each in found if each["kind"] == "Pod"}
        self._first = self._first or {uid: restarts(each) for uid, each in pods.items()}
        for uid, each in pods.items():
            if kind_of(each) != "daemonset" or each["spec"].get("nodeName") == WORKER:
                self._tell(seconds, kind_of(each), uid, self._state(uid, each))
        for uid, (kind, state) in tuple(self._seen.items()):
            if uid not in (*pods, "node", "service") and state != "gone":
                self._tell(seconds, kind, uid, "gone")

    def _state(self, uid, each):
        elsewhere = each["spec"].get("nodeName") == WORKER2
        new = "new pod " if elsewhere or uid not in self._first else ""
        if "deletionTimestamp" in each["metadata"]:
            return f"{new}told to end"
        if each["status"]["phase"] == "Failed":
            return f"{new}failed"
        if not ready(each):
            return f"{new}not ready" if "nodeName" in each["spec"] else f"{new}fits on no node"
        if new:
            return f"new pod ready on {'another' if elsewhere else 'this'} node"
        return "restarted" if restarts(each) > self._first[uid] else "ready"

    def _tell(self, seconds, kind, uid, state):
        if self._seen.get(uid) != (kind, state):
            known, self._seen[uid] = uid in self._seen or seconds > 2, (kind, state)
            if known:
                self.events.setdefault(kind, []).append((seconds, state))

    def until(self, what, done, timeout_s=120):
        """Look once a second until `done`."""

        def looked():
            self.look()
            return done()

        wait_for(what, looked, timeout_s=timeout_s, pause_s=1.0, remedy="")

    def at(self, kind, state):
        """When something was seen last; None when it was not."""
        return next((seconds for seconds, seen in reversed(self.events.get(kind, ())) if seen == state), None)

    def table(self):
        rows = (
            f"| {kind} | {'; '.join(f'{seconds} s: {state}' for seconds, state in self.events.get(kind, ()))} |"
            for kind in ("node", "service", *KINDS, *(kind for kind in SPECIAL if kind in self.events))
        )
        return "\n".join((f"\n{self.title}", "| kind | seen |", "|---|---|", *rows))


def serves(endpoints):
    """Whether a Service sends requests to the first worker."""
    return any(one["nodeName"] == WORKER and one["conditions"]["ready"] for one in endpoints.get("endpoints") or ())


def restarts(each):
    return sum(one["restartCount"] for one in each["status"].get("containerStatuses", ()))


def kind_of(each):
    return kind_named(each["metadata"]["name"])


def kind_named(name):
    return max((kind for kind in (*KINDS, *SPECIAL) if name.startswith(kind)), key=len)


def ready_on(place, node):
    """The kinds of the pods that are ready on a node."""
    staying = (each for each in place.pods().values() if "deletionTimestamp" not in each["metadata"])
    return {kind_of(each) for each in staying if ready(each) and each["spec"]["nodeName"] == node}


def new_pod(line, kind):
    """When a new pod became ready, wherever; None when none did."""
    places = (line.at(kind, f"new pod ready on {which} node") for which in ("this", "another"))
    return next((seconds for seconds in places if seconds is not None), None)


# ---- three outages --------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def equipped(real, place):
    """Both workers can mount volumes, and the first one has a static pod."""
    for node in (WORKER, WORKER2):
        install_driver(real, node)
    static = {**pod("static", serving("static")), "metadata": {"name": "static", "namespace": place.name}}
    lab("ssh", WORKER, "--", f"cat > {STATIC_POD}", stdin=json.dumps(static).encode())
    yield place
    lab("power", WORKER, "on")
    real.ssh(WORKER, f"rm {STATIC_POD}")
    place.kubectl("delete", "deployments,statefulsets,daemonsets,jobs,pods,pvc", "--all", "--cascade=foreground")
    real.kubectl("delete", "pv", "deployment-volume", "statefulset-volume", "statefulset-disk")


def settle(place, *more):
    """Every kind of pod is ready on the first worker, new."""
    place.kubectl("delete", "deployments,statefulsets,jobs", "--all", "--cascade=foreground")
    place.kubectl("delete", "pod", "bare", "--ignore-not-found")
    place.create(*objects(place.name), *more)
    line = Timeline(place, "")
    kinds = {*KINDS, *map(kind_of, more)}
    line.until("every kind of pod to be ready", lambda: ready_on(place, WORKER) == kinds)


@pytest.fixture(scope="module")
def early(equipped):
    """The node returns before Kubernetes gives its pods up."""
    settle(equipped)
    line = Timeline(equipped, "The machine returns after a minute")
    lab("power", WORKER, "off")
    line.until("the node to be counted as lost", lambda: "node" in line.events)
    lab("power", WORKER, "on")
    line.until(
        "its pods to run again", lambda: all(line.at(kind, "restarted") or new_pod(line, kind) for kind in KINDS)
    )
    return line


@pytest.fixture(scope="module")
def alone(real, equipped, tmp_path_factory):
    """Nobody does anything for more than six minutes. Then the node returns."""
    settle(equipped, *special_objects())
    forecast = Command(real.cluster.kubeconfig, tmp_path_factory.mktemp("home")).json("forecast", WORKER, "--lost")
    pods = (each for found in forecast["applications"] if found["namespace"] == equipped.name for each in found["pods"])
    said = {kind_named(each["name"].partition("/")[2]): each for each in pods}
    away = Timeline(equipped, "Nobody does anything")
    lab("power", WORKER, "off")
    away.began = time.monotonic()
    away.until("six and a half minutes", lambda: time.monotonic() - away.began > AWAY_S, timeout_s=AWAY_S + 30)
    back = Timeline(equipped, "The machine returns after six and a half minutes")
    lab("power", WORKER, "on")
    back.until("its old pods to end", lambda: all(back.at(kind, "gone") for kind in MOVED))
    back.until("applications to be whole", lambda: all(new_pod(back, kind) for kind in (*SETS, "deployment-volume")))
    returning = {kind for kind, each in said.items() if each["returns"]}
    back.until("pods to return", lambda: returning <= ready_on(equipped, WORKER) and new_pod(back, "job-that-waits"))
    failed = {kind_of(each) for each in equipped.read("jobs")["items"] if has_failed(each)}
    there, elsewhere = ready_on(equipped, WORKER), ready_on(equipped, WORKER2)
    return SimpleNamespace(away=away, back=back, said=said, failed=failed, there=there, elsewhere=elsewhere)


@pytest.fixture(scope="module")
def given_up(real, equipped, tmp_path_factory):
    """The operator says that the node is lost. Then it returns after all."""
    settle(equipped)
    home = tmp_path_factory.mktemp("home")
    (home / ".ssh").mkdir(mode=0o700)
    shutil.copy(ssh.config(real.cluster), home / ".ssh" / "config")
    command = Command(real.cluster.kubeconfig, home, {"ORCHESTRATOR_SSH": "true"})
    reported = SimpleNamespace(running=command(*LOST, "--fenced", code=20).stderr)
    reported.away = Timeline(equipped, "`node lost` as soon as the node is counted as lost")
    lab("power", WORKER, "off")
    reported.away.until("the node to be counted as lost", lambda: "node" in reported.away.events)
    reported.silent = command(*LOST, code=20).stderr
    losing = command.start(*LOST, "--fenced", "--timeout", "90s")
    reported.away.until("the command to end", lambda: losing.poll() is not None, timeout_s=300)
    reported.code, reported.unmoved = losing.returncode, command.stderr
    equipped.kubectl("scale", "statefulset", "statefulset-disk", "--replicas=0")
    command("resume", "last")
    reported.absent = command(*FOUND, code=20).stderr
    reported.back = Timeline(equipped, "The machine returns after `node lost`")
    lab("power", WORKER, "on")
    real.until_ready(WORKER)
    reported.tainted = real.node(WORKER)["spec"]["taints"]
    reported.found = command(*FOUND).stdout
    equipped.kubectl("scale", "statefulset", "statefulset-disk", "--replicas=1")
    reported.back.until("the set to find its disk again", lambda: new_pod(reported.back, "statefulset-disk"))
    return reported


def test_a_machine_that_returns_within_five_minutes_keeps_its_pods(early):
    progress.say(early.table())

    for what, state in (("node", "not Ready"), ("service", "sends none")):
        _, seen = early.events[what][0]
        assert seen == state
    assert all(early.at(kind, "restarted") for kind in KINDS if kind != "job")
    assert new_pod(early, "job")


def test_after_five_minutes_only_deployments_and_jobs_without_volumes_run_elsewhere(alone):
    progress.say(alone.away.table())

    line = alone.away
    assert all(line.at(kind, "told to end") >= TOLERATION_S for kind in MOVED)
    assert {kind for kind in KINDS if new_pod(line, kind)} == {"deployment", "job"}
    assert not any(line.at(kind, "gone") for kind in KINDS)
    assert not any(line.at(kind, "told to end") for kind in ("daemonset", "static"))


def test_a_machine_that_returns_late_terminates_its_old_pods_and_the_rest_moves(alone):
    progress.say(alone.back.table())

    line = alone.back
    assert all(new_pod(line, kind) for kind in (*SETS, "deployment-volume"))
    assert new_pod(line, "bare") is None
    assert all(line.at(kind, "restarted") for kind in ("daemonset", "static"))


def test_the_forecast_predicts_when_each_pod_is_evicted(alone):
    said = {kind: each["givenUpSeconds"] for kind, each in alone.said.items()}

    seen = {kind: alone.away.at(kind, "told to end") for kind in (*KINDS, *SPECIAL)}

    progress.say("\n".join(f"{kind}: said {said[kind]}, seen {seconds}" for kind, seconds in seen.items()))
    # The last heartbeat is up to 10 s older than the power cut, and the controller looks every 5 s.
    assert seen == {kind: seconds and pytest.approx(seconds, abs=15) for kind, seconds in said.items()}


def test_the_forecast_predicts_what_runs_elsewhere_what_hangs_and_what_is_lost(alone):
    said = alone.said

    replaced = {kind for kind in said if new_pod(alone.away, kind)}
    gone = said.keys() - alone.there - alone.elsewhere
    waited = said.keys() - replaced - gone

    assert gone == {kind for kind in said if said[kind]["verdict"] == "lost"} == {"bare", *alone.failed}
    assert waited == {kind for kind in said if said[kind]["hangs"] or said[kind]["returns"]}
    assert replaced == {kind for kind in said if "starts" in said[kind]["why"] and "another node" in said[kind]["why"]}


def test_the_forecast_predicts_what_runs_on_the_node_when_it_returns(alone):
    returning = {kind for kind, each in alone.said.items() if each["returns"]}
    hanging = {kind for kind, each in alone.said.items() if each["hangs"]}

    progress.say(f"on the node again: {sorted(alone.there)}; of them had hung: {sorted(alone.there & hanging)}")

    assert alone.there - hanging == returning
    assert returning & alone.elsewhere == {"daemonset"}


def test_machine_that_may_be_running_is_refused(given_up):
    assert f"drain {WORKER}" in given_up.running
    assert "--fenced" in given_up.silent


def test_node_lost_moves_everything_except_pods_with_local_disks(given_up):
    progress.say(given_up.away.table())

    line = given_up.away
    assert all(new_pod(line, kind) for kind in MOVED if kind not in ("statefulset-disk", "bare"))
    assert all(line.at(kind, "gone") for kind in MOVED)
    assert line.at("statefulset-disk", "new pod fits on no node")
    assert given_up.code == 30
    assert "StatefulSet test-node-down/statefulset-disk has 0 of 1 ready" in given_up.unmoved
    assert "test-node-down/bare: no controller" in given_up.unmoved


def test_a_lost_node_accepts_pods_again_after_node_found(given_up, real):
    progress.say(given_up.back.table())

    assert "NodeUnreachable" in given_up.absent
    assert "node.kubernetes.io/out-of-service" in [taint["key"] for taint in given_up.tainted]
    assert f"node/{WORKER} returned" in given_up.found
    assert given_up.back.at("statefulset-disk", "new pod ready on this node")
    assert "taints" not in real.node(WORKER)["spec"]
