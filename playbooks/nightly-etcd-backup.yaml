# Back up etcd; keep 7 daily, 4 weekly and 12 monthly snapshots.
#
#   orchestrator schedule install nightly-etcd-backup --at 'daily 03:00' -e backups=s3://backups/prod
name: Nightly backup of etcd
vars:
  backups: /var/backups/etcd
  keep: daily=7,weekly=4,monthly=12

steps:
  - etcd backup:
      to: ${backups}
      keep: ${keep}
      drill: true
