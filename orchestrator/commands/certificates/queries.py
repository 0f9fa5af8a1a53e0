"""The host queries of the certificate commands. No response contains a private key or a Secret's token."""

from __future__ import annotations

from orchestrator.cluster.facts.sections import define
from orchestrator.shell import script

#: The arguments are `POD=PATH` for the paths in the host's manifests.
CERTIFICATES = define("certificates", script(__file__, "describe_host.sh"), 60.0)
STAGE = define("certificates-stage", script(__file__, "describe_stage.sh"), 30.0)
PENDING = define("certificates-pending", script(__file__, "is_pending.sh"), 30.0)
SERVES = define("certificates-serves", script(__file__, "serves.sh"), 30.0)
#: The argument is etcd's data directory.
MEMBERS = define("certificates-members", script(__file__, "list_members.sh"), 120.0)
#: The arguments are the binaries to look for.
HOST_CHECK = define("certificates-host-check", script(__file__, "check_host.sh"), 30.0)

#: These query the API server of a control plane node.
NODES = define("certificates-nodes", script(__file__, "list_nodes.sh"), 60.0)
HEARTBEATS = define("certificates-heartbeats", script(__file__, "heartbeats.sh"), 120.0)
PUBLISHED = define("certificates-published", script(__file__, "describe_published.sh"), 120.0)
TOKENS = define("certificates-tokens", script(__file__, "list_tokens.sh"), 120.0)
PODS = define("certificates-pods", script(__file__, "list_pods.sh"), 300.0)
SUBJECTS = define("certificates-people", script(__file__, "list_subjects.sh"), 120.0)
COPIES = define("certificates-copies", script(__file__, "list_copies.sh"), 300.0)
#: The arguments are the method and the path. Steps must not use it, or the run would record raw API responses.
REQUEST = define("certificates-request", script(__file__, "request.sh"), 120.0)
