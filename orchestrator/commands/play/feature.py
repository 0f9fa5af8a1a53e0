"""`play`."""

from orchestrator.features import Command, Feature, Holding, RunKind

FEATURE = Feature(
    commands=(Command("play", "Run several commands from a playbook", "commands.play.cli:play"),),
    runs={
        "play": RunKind(
            holding=Holding.BY_NAME,  # `hold` only pauses it if this very run was held
            undo="maintenance.playbooks.plan:undo",
            shows_progress=False,  # its commands show their own
            resume_wrapper="commands.play.resume:resume_with_failure_steps",
            undo_result="commands.play.undo:undo_result",
        ),
        # `play --fleet`, which starts a "play" run for each cluster.
        "rollout": RunKind(
            undo="",  # it cannot be undone
            shows_progress=False,
            resume_wrapper="commands.play.resume:resume_rollout",
        ),
    },
)
