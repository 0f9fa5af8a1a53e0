"""`schedule`."""

from orchestrator.features import Command, Feature

FEATURE = Feature(
    commands=(
        Command("schedule", "Run playbooks on a schedule", has_subcommands=True),
        Command("schedule install", "Schedule a playbook with systemd or cron", "commands.schedule.cli:install"),
        Command(
            "schedule manifest",
            "Print a CronJob that runs a playbook in the cluster",
            "commands.schedule.cli:manifest",
        ),
        Command("schedule show", "List schedules with their next run and last result", "commands.schedule.cli:show"),
        Command("schedule remove", "Remove a playbook's schedule", "commands.schedule.cli:remove"),
        Command("schedule alerts", "Print Prometheus alerting rules", "commands.schedule.cli:alerts"),
    ),
)
