"""The document of `unmanaged`."""

from __future__ import annotations

from orchestrator.output.schema import Document, Shape


class ConsequenceShape(Shape):
    """What a drain or the loss of a node means for a pod."""

    #: `refused`: it blocks the drain; `deleted`: it is deleted permanently; `stays`; `owner-decides`: its custom
    #: controller decides; `lost`: it is lost permanently; `with-node`: it comes back if the node does.
    fate: str
    text: str  # A description, with reasons.
    data_lost: bool  # Whether the contents of its emptyDir volumes are lost.
    flags: list[str]  # The `drain` flags that are needed to remove the pod. Empty if no flag helps.


class UnmanagedShape(Shape):
    """A pod that no controller would recreate."""

    namespace: str  # The namespace.
    name: str  # The name.
    node: str | None  # The node. Null if the pod has none yet.
    #: `naked`: no controller; `orphan`: the controller no longer exists; `custom`: a custom controller, which
    #: decides whether the pod comes back; `static`: the kubelet runs the pod from a file.
    kind: str
    why: str  # A description.
    drain: ConsequenceShape  # What `drain --ignore-daemonsets` would do to the pod.
    drain_force: ConsequenceShape  # What `drain --ignore-daemonsets --force` would do to the pod.
    node_lost: ConsequenceShape  # What the loss of the node would mean for the pod.


class UnmanagedPods(Document):
    """The result of `unmanaged`."""

    nodes: list[str]  # The selected nodes. Empty for all nodes.
    looked_at: int  # The number of pods on these nodes, including finished ones.
    pods: list[UnmanagedShape]  # The unfinished pods that no controller would recreate, by node.
