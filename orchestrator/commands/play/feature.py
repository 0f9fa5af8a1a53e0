"""`play`."""

from orchestrator.features import Assumes, Command, Feature, Holding, RunKind

FEATURE = Feature(
    commands=(
        Command(
            "play",
            "Run several commands from a playbook",
            "commands.play.cli:play",
            checks=("commands.play.rollout.model", "maintenance.health.gates.excuses"),
        ),
    ),
    runs={
        "play": RunKind(
            assumes=Assumes.NOTHING,  # each of its commands has a run of its own
            repeated_by_command=True,
            cleanup="maintenance.automation.playbooks.plan:undo",
            holding=Holding.BY_NAME,  # `hold` only pauses it if this very run was held
            undo="maintenance.automation.playbooks.plan:undo",
            shows_progress=False,  # its commands show their own
            resume_wrapper="commands.play.resume:resume_with_failure_steps",
            undo_result="commands.play.undo:undo_result",
        ),
        # `play --fleet`, which starts a "play" run for each cluster.
        "rollout": RunKind(
            assumes=Assumes.NOTHING,
            undo="",  # it cannot be undone
            shows_progress=False,
            resume_wrapper="commands.play.resume:resume_rollout",
        ),
    },
)
