"""`certificates`, `certificates renew` and `certificates replace-ca`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools
from orchestrator.kube import permissions as need


def _actions(_: Tools) -> Actions:
    from orchestrator.commands.certificates import cluster_steps, steps

    return (
        steps.BeginPhase(),
        steps.WriteFiles(),
        steps.RestartReaders(),
        steps.UpdateKubeconfig(),
        steps.FinishReplacement(),
        cluster_steps.AwaitHeartbeats(),
        cluster_steps.PublishCas(),
        cluster_steps.RenewTokens(),
        cluster_steps.RestartPods(),
    )


_RESULT = "commands.certificates.cli:result"

FEATURE = Feature(
    commands=(
        Command(
            "certificates",
            "List and renew certificates, rotate CAs",
            "commands.certificates.cli:certificates",
            group=True,
        ),
        Command(
            "certificates renew", "Renew certificates, even if all have expired", "commands.certificates.cli:renew"
        ),
        Command(
            "certificates replace-ca",
            "Rotate the CAs and the service account key",
            "commands.certificates.cli:replace_ca",
        ),
    ),
    permissions={"certificates": (*need.FINDING, *need.LEASE)},
    steps={
        "certificates.begin": "begin the next phase",
        "certificates.write": "write certificates",
        "certificates.restart": "restart components",
        "certificates.kubeconfig": "update your kubeconfig",
        "certificates.finish": "finish the replacement",
        "certificates.gate": "wait for heartbeats",
        "certificates.publish": "publish the CAs",
        "certificates.tokens": "renew tokens",
        "certificates.pods": "restart pods",
    },
    actions=_actions,
    runs={
        "certificates-renew": Run(undo="", result=_RESULT, resume="commands.certificates.cli:resume_renewal"),
        "certificates-replace-ca": Run(undo="", result=_RESULT, changes_ca=True),
    },
)
