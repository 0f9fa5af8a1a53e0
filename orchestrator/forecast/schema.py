"""The document of `forecast`."""

from __future__ import annotations

from orchestrator.output.schema import Document, Shape


class PodForecastShape(Shape):
    """What happens to one pod."""

    name: str  # `namespace/name` of the pod, or of a claim that no pod uses.
    node: str  # The node that the pod has to leave.
    verdict: str  # As for the application.
    why: str  # The reason, for people.
    given_up_seconds: float | None  # With `--lost`: when Kubernetes deletes the pod. Null if it never does.
    hangs: bool  # With `--lost`: no new pod runs until the node is back, or `node lost` gives the node up.
    returns: bool  # With `--lost`: the pod, or its new pod, runs on the node when the node is back.


class ApplicationForecastShape(Shape):
    """What happens to one application."""

    namespace: str  # Its namespace.
    kind: str  # The kind of its controller, or `Pod`, or `PersistentVolumeClaim`.
    name: str  # Its name.
    verdict: str  # `lost`, `never`, `unknown`, `waits`, `down meanwhile`, `moves` or `stays`.
    why: str  # The reason, for people.
    remedy: str | None  # What would change the verdict.
    gap_seconds: float | None  # About how long each pod is missing. 0 if a new pod serves first.
    rounds: int | None  # In how many rounds its disruption budget lets the pods go.
    stops: bool  # The command would stop because of this application, before it changes anything.
    flags: list[str]  # The flags with which the command would go on. Some obstacles have none.
    pods: list[PodForecastShape]  # Its pods on the nodes.


class Forecast(Document):
    """The result of `forecast`."""

    event: str  # `drain`, `reboot`, `remove` or `lost`.
    nodes: list[str]  # The names of the nodes.
    stops: bool  # The command would stop before it changes anything. The exit code is 20 then.
    applications: list[ApplicationForecastShape]  # All with pods or volumes on the nodes, the worst verdict first.
    notes: list[str]  # What else matters, such as objects that could not be read.
