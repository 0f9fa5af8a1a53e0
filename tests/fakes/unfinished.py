"""What a host of a cluster in memory answers to the query for unfinished states."""

from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from tests.fakes.static_pods import static_pod

MANIFESTS = "/etc/kubernetes/manifests"


def states_answer(
    *, stopped=False, replacing_ca=False, emulates="", files=(), moved=(), holds=(), manifests=STATIC_PODS
):
    """Return the answer to `STATES`.

    Args:
        stopped: `cluster stop` keeps the kubelet down.
        replacing_ca: The host has the directory of the next CAs.
        emulates: The minor version that its API server emulates.
        files: Paths on the host. Those next to the manifests are copies of the manifest whose name they begin with.
        moved: `(plan, component)` of each manifest that a run has moved away.
        holds: The plans that keep a service down.
        manifests: The components whose manifests are in place.
    """
    flags = [f"--emulated-version={emulates}"] if emulates else []
    parts = [(f"manifest {MANIFESTS}/{name}.yaml", static_pod(name, *flags).splitlines()) for name in manifests]
    for name in STATIC_PODS:
        own = f"{MANIFESTS}/{name}"
        parts.append((f"stray {name}", [path for path in files if path.startswith(own) and path != f"{own}.yaml"]))
    plans = [*holds, *(["cluster-stop"] if stopped else [])]
    parts.append(("holds", [f"/etc/systemd/system/kubelet.d/orchestrator-hold-{plan}.conf" for plan in plans]))
    parts.append(("moved", [f"/etc/kubernetes/orchestrator-{plan}/{name}.yaml" for plan, name in moved]))
    if replacing_ca:
        parts.append(("next-authorities", []))
    return "".join(f"@@{heading}\n" + "".join(f" {line}\n" for line in lines) for heading, lines in parts)


def states_of_machine(machine):
    """Return the answer of a `FakeMachine`."""
    emulates = next(filter(None, machine.emulates.values()), "")
    return states_answer(
        replacing_ca=bool(machine.pki.describe_stage()),
        emulates=emulates,
        files=machine.files,
        holds=sorted(set(machine.units.holds.values())),
        manifests=machine.manifests,
    )
