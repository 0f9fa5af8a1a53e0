# Back up etcd, upgrade Kubernetes and OS packages, then back up again.
#
#   orchestrator play maintenance -e version=1.37 --dry-run
name: Maintenance
vars:
  version:                        # such as 1.37; set it with -e version=1.37
  packages: all                   # or security
  backups: /var/backups/etcd

steps:
  - etcd backup:
      to: ${backups}
      drill: true                   # test the restore before anything is changed
  - upgrade apply:
      to: ${version}
      os-packages: ${packages}      # in the same drains; hosts reboot if they need it
  - etcd backup:
      to: ${backups}
