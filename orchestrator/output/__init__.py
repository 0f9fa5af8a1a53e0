"""Output for people and for programs."""

#: The versioned shape of every result; see `docs/reference/output.md`.
API_VERSION = "kube-orchestrator.io/v1"
