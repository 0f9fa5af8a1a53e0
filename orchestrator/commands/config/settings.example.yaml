## orchestrator settings. To use a setting, uncomment it and its parent key.
## Flags and environment variables override this file. To check it, run `orchestrator config check`.

## Connect to nodes over SSH, even on kind and minikube.
#ssh: true

## Your name, recorded on cordons and on the cluster's lock. Default: user@host.
#owner: platform

## A shell command to run on this machine after each run. See `orchestrator help runs`.
#on-end: /usr/local/bin/notify "$ORCHESTRATOR_TITLE" "$ORCHESTRATOR_OUTCOME" "$ORCHESTRATOR_ERROR"

## Let drains evict pods with emptyDir volumes, which deletes that data.
#delete-emptydir-data: true
## Let drains evict pods that have no controller, like --force. They are deleted permanently.
#force-drain: false
## Seconds for each evicted pod to terminate. With -1, each pod's own grace period applies.
#grace-period: -1
## Time limits for each node's drain, and for a replacement pod to become Ready.
#drain-timeout: 30m
#replacement-timeout: 5m
## Accept downtime of these workloads: delete their pods last, despite their PDBs.
#interrupt: [shop/db]
## Continue even if these workloads would block a drain or lose data.
#accept-at-risk: [shop/cache]
## Whether drains start a pod's replacement before evicting it: never, auto or always.
#move-first: auto
## The same for individual Deployments: NAMESPACE/NAME=WHEN.
#move-first-of: [shop/db=never]
## How long to wait for a node's running Jobs before evicting any of its pods.
#wait-for-jobs: 2h
## Evict the pods that match these label selectors last, in this order.
#evict-last: [app=cache, app=db]
## Whether drains use EvictionRequests if the API server serves them: auto or "off", in quotes.
#eviction-requests: auto

## Commands to run before and after each node that is upgraded, updated, rebooted or removed.
#before-node: ceph osd set noout
#after-node: ceph osd unset noout
## Run them on the node, as root, instead of on this machine.
#hooks-on-node: true

## What must be healthy before the next node goes down. Rook-Ceph and Longhorn are checked without this.
## See `orchestrator help health-checks`.
#health-checks:
#  - name: postgres
#    objects: clusters.postgresql.cnpg.io
#    for: condition=Ready
#  - name: alerts
#    alertmanager: monitoring/alertmanager-operated:9093
#    matchers: ['severity=~"critical|warning"']
#  - name: replication
#    command: /usr/local/bin/check-replication
## How long to wait for these checks.
#health-timeout: 1h
## How long load balancers need to remove or add a node. With 0, nodes are not removed from them.
#load-balancer-delay: 30s
## How long nodes and workloads may take to recover after a change, before the run stops.
#recovery-timeout: 10m
## Try each node with a temporary pod and Service before it gets workloads again.
#probe-pods: true
## Finish this many nodes first, and continue only after the cluster has stayed healthy for this long.
#canary: 1
#soak: 10m

#backup:
## Where `etcd backup` stores snapshots, and where the other commands look for them. Do not put passwords here.
#  to:
#    - /srv/etcd-backups
#    - sftp://store/srv/etcd
#    - s3://backups/prod

## age or SSH public keys to encrypt with. "@/PATH" reads them from a file.
#  recipients:
#    - "@/etc/orchestrator/recipients"

## Retention policy. Other snapshots are deleted after each backup.
#  keep: hourly=24,daily=7,weekly=4,min=3

## Compress snapshots with zstd.
#  compress: true

## Also back up the control plane's certificates, keys and configuration. They are always encrypted.
#  recovery-set: true

## Metrics for the textfile collector of node_exporter.
#  metrics-file: /var/lib/node_exporter/etcd.prom

#services:
## etcd or API server hosts that are not nodes and cannot be reached at their own address, as [USER@]HOST[:PORT].
#  hosts: [server, admin@etcd-1]
## systemd units that are not detected, as [HOST/]COMPONENT=UNIT.
#  units: [etcd=etcd-main.service]
