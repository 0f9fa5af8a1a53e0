# Reboot the workers that need it, for example after unattended upgrades.
#
#   orchestrator play reboot-workers --dry-run
name: Reboot workers
vars:
  selector: "!node-role.kubernetes.io/control-plane"
  workers: 1

steps:
  - reboot:
      selector: ${selector}
      if-required: true
      max-unavailable: ${workers}
