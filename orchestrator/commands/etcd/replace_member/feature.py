"""`etcd replace-member`."""

from orchestrator.features import Actions, Command, Feature, Run, Tools


def _actions(_: Tools) -> Actions:
    from orchestrator.commands.etcd.replace_member import steps

    return (
        steps.StopMember(),
        steps.SetDataAside(),
        steps.RemoveMember(),
        steps.AddLearner(),
        steps.UpdateManifest(),
        steps.JoinByUnit(),
        steps.RemoveJoinFiles(),
        steps.StartMember(),
        steps.PromoteLearner(),
        steps.WaitForMemberQuorum(),
        steps.RequireListedMember(),
        steps.PutMemberDataBack(),
        steps.ReturnStaticPods(),
        steps.ForgetMemberData(),
    )


FEATURE = Feature(
    commands=(
        Command(
            "etcd replace-member",
            "Replace a lost or damaged etcd member",
            "commands.etcd.recovery.cli:replace_member",
        ),
    ),
    steps={
        "member.stop": "stop components",
        "member.aside": "move the old data aside",
        "member.remove": "remove the old member",
        "member.add": "add a learner",
        "member.manifest": "update etcd.yaml",
        "member.join": "add a systemd drop-in",
        "member.joined": "remove the drop-in",
        "member.start": "start components",
        "member.promote": "promote the learner",
        "member.quorum": "wait for all etcd members",
        "member.listed": "check the member list",
        "member.back": "put the old data back",
        "member.return": "start components",
        "member.forget": "delete the old data",
    },
    actions=_actions,
    runs={"replace-member": Run(undo="commands.etcd.replace_member.plan:undo")},
)
