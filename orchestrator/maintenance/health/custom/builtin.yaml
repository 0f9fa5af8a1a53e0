# The health checks that need no configuration. Each one is skipped in clusters that do not have its CRD.
# To change one, copy it into your settings file or playbook: a check with the same name replaces it.
health-checks:
  # Source: Rook, pkg/operator/ceph/cluster/cephstatus.go: the operator copies `ceph status` into the CephCluster every
  # 60 seconds. `details` has a key for each of Ceph's health checks that fails, such as PG_DEGRADED.
  - name: rook-ceph
    objects: cephclusters.ceph.rook.io
    for: jsonpath={.status.ceph.health}=HEALTH_OK
    reasons: "{.status.ceph.details}"
    updated: "{.status.ceph.lastChecked}"
    storage: true
    optional: true

  # Source: longhorn-manager, controller/volume_controller.go: an attached volume is `degraded` until all of its
  # replicas are in sync. A detached volume is `unknown`, or `faulted` if it has no usable replica.
  - name: longhorn
    objects: volumes.longhorn.io
    for: jsonpath={.status.robustness}=healthy
    unless:
      - jsonpath={.status.state}=detached
      - jsonpath={.status.robustness}=unknown
    reasons: "{.status.robustness}"
    stable-for: 10s
    storage: true
    optional: true
