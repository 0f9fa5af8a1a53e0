"""Run playbooks on a schedule: with a systemd timer, cron, or a Kubernetes CronJob."""
