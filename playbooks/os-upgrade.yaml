# Update OS packages on all nodes and reboot if needed, starting with a canary.
#
#   orchestrator play os-upgrade --dry-run
#   orchestrator schedule install os-upgrade --at 'sun 02:00' -e packages=security
name: Operating system updates
vars:
  packages: all                   # or security
  workers: 1
  soak: 10m

steps:
  - os-upgrade:
      all: true
      packages: ${packages}
      canary: 1
      soak: ${soak}
      max-unavailable: ${workers}
