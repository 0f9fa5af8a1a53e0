"""The host queries of the certificate commands. No response contains a private key or a Secret's token."""

from __future__ import annotations

from orchestrator.cluster.facts.sections import define
from orchestrator.shell import script

#: All certificates on a host. Takes `POD=PATH` for the paths in the host's manifests.
CERTIFICATES = define("certificates", script(__file__, "describe_host.sh"), 60.0)
#: The staged CAs of the replacement in progress, and when its phases began.
STAGE = define("certificates-stage", script(__file__, "describe_stage.sh"), 30.0)
#: Whether files have changed since the components last restarted.
PENDING = define("certificates-pending", script(__file__, "is_pending.sh"), 30.0)
#: Whether the host's API server is ready.
SERVES = define("certificates-serves", script(__file__, "serves.sh"), 30.0)
#: The members in etcd's database file. Takes the data directory.
MEMBERS = define("certificates-members", script(__file__, "list_members.sh"), 120.0)
#: What would keep a restart from working. Takes the binaries to look for.
HOST_CHECK = define("certificates-host-check", script(__file__, "check_host.sh"), 30.0)

# The rest query the API server of a control plane node.

#: The Node objects.
NODES = define("certificates-nodes", script(__file__, "list_nodes.sh"), 60.0)
#: When kubelets and leaders last renewed their leases, and which nodes are Ready.
HEARTBEATS = define("certificates-heartbeats", script(__file__, "heartbeats.sh"), 120.0)
#: The ConfigMaps whose CAs differ from the host's files.
PUBLISHED = define("certificates-published", script(__file__, "describe_published.sh"), 120.0)
#: The Secrets for service account tokens, and which key signed each.
TOKENS = define("certificates-tokens", script(__file__, "list_tokens.sh"), 120.0)
#: The running pods, and the workloads that can replace them.
PODS = define("certificates-pods", script(__file__, "list_pods.sh"), 300.0)
#: The users and groups in RBAC bindings.
SUBJECTS = define("certificates-people", script(__file__, "list_subjects.sh"), 120.0)
#: The certificates in Secrets and ConfigMaps.
COPIES = define("certificates-copies", script(__file__, "list_copies.sh"), 300.0)
#: One API request, by method and path. Steps must not use it, or the run would record raw API responses.
REQUEST = define("certificates-request", script(__file__, "request.sh"), 120.0)
