"""`certificates`."""

from orchestrator.features import Assumes, Command, Feature, Holding, RunKind, Verification
from orchestrator.kube import permissions as need

_RESULT = "commands.certificates.cli:resumed_result"
_NO_UNDO = ""
#: To verify the cluster after a change: compare workloads with their earlier state, and start probe pods.
#: `only_with` keeps these permissions out of the RBAC role that only lists certificates. It takes one label, `renew`,
#: but `replace-ca` needs them too.
_VERIFICATION = need.only_with("renew", *need.COMPARISON, *need.PROBE)


FEATURE = Feature(
    commands=(
        Command(
            "certificates",
            "List and renew certificates, rotate CAs",
            "commands.certificates.cli:certificates",
            has_subcommands=True,
        ),
        Command(
            "certificates renew",
            "Renew certificates, even if all have expired",
            "commands.certificates.cli:renew",
            checks=("commands.certificates.command", "commands.certificates.renewal"),
        ),
        Command(
            "certificates replace-ca",
            "Rotate the CAs and the service account key",
            "commands.certificates.cli:replace_ca",
            checks=(
                "commands.certificates.command",
                "commands.certificates.replaceable",
                "commands.certificates.replacement",
            ),
        ),
    ),
    permissions={"certificates": (*need.LIST_NODES, *need.LEASE, *_VERIFICATION)},
    runs={
        "certificates-renew": RunKind(
            assumes=Assumes.HOSTS,
            repeated_by_command=True,
            verification=Verification.AT_THE_END,
            undo=_NO_UNDO,
            result=_RESULT,
            resume_wrapper="commands.certificates.cli:resume_renewal",
        ),
        "certificates-replace-ca": RunKind(
            assumes=Assumes.HOSTS | Assumes.ALL_NODES,
            repeated_by_command=True,
            needs_journal="cluster.ca_history:links_cas",
            # `orchestrator hold` can pause this run, but an earlier hold on the cluster does not keep it from starting.
            holding=Holding.BY_NAME,
            verification=Verification.AT_THE_END,
            undo=_NO_UNDO,
            result=_RESULT,
            changes_ca=True,
        ),
    },
)
