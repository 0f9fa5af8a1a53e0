# Back up etcd and test the restore, then upgrade Kubernetes node by node.
#
#   orchestrator play rolling-upgrade -e version=1.37 --dry-run
name: Rolling upgrade
vars:
  version:                        # such as 1.37; set it with -e version=1.37
  backups: /var/backups/etcd
  workers: 1

steps:
  - etcd backup:
      to: ${backups}
      drill: true                   # test the restore before anything is changed
  - upgrade apply:
      to: ${version}
      max-unavailable: ${workers}
