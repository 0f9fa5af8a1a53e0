"""The clusters of a fleet, and the stages in which a rollout reaches them.

A rollout runs one playbook on each cluster, either from this machine or as Jobs in a management cluster.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path


@dataclass(frozen=True, slots=True)
class FleetCluster:
    """A cluster, and how commands reach it."""

    name: str
    context: str
    kubeconfig: Path | None = None
    config: Path | None = None  # its settings file
    variables: Mapping[str, str] = field(default_factory=dict)  # for the playbook
    window: str = ""  # its maintenance window, such as `sat,sun 22:00-04:00 Europe/Berlin`
    secret: str = ""  # the Secret with its credentials, for Jobs
    env_secrets: tuple[str, ...] = ()  # Secrets with environment variables for its Job; override the fleet's

    @property
    def flags(self) -> list[str]:
        """The flags that select this cluster in a command on this machine."""
        files = {"--kubeconfig": self.kubeconfig, "--config": self.config}
        return [f"--context={self.context}", *(f"{flag}={path}" for flag, path in files.items() if path)]


@dataclass(frozen=True, slots=True)
class FleetStage:
    """Clusters that are changed together."""

    name: str
    clusters: tuple[str, ...]
    parallel: int = 1
    soak_s: float = 0.0  # how long its clusters must be healthy afterwards
    approval: bool = False  # somebody must approve its start


@dataclass(frozen=True, slots=True)
class JobSettings:
    """How runs execute in a management cluster."""

    image: str = ""
    namespace: str = "orchestrator"
    storage_class: str = ""
    env_secrets: tuple[str, ...] = ()  # Secrets whose keys become environment variables


@dataclass(frozen=True, slots=True)
class Fleet:
    """The contents of a fleet file."""

    clusters: Mapping[str, FleetCluster]
    stages: tuple[FleetStage, ...] = ()
    jobs: JobSettings = JobSettings()
