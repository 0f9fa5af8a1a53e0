# Upgrade RKE2 with its install script. Not tested on a real RKE2 cluster.
#
#   orchestrator play rke2-upgrade -e version=v1.37.2+rke2r1 --dry-run
#
# Take a snapshot first: `rke2 etcd-snapshot save`. Do not use this on a cluster that Rancher manages.
name: Upgrade RKE2
vars:
  version:                        # such as v1.37.2+rke2r1
  installer: https://get.rke2.io
  workers: 1

steps:
  - node run:
      all: true
      kubelet-version: ${version}
      max-unavailable: ${workers}
      command: |
        type=agent
        if systemctl is-enabled -q rke2-server 2> /dev/null; then type=server; fi
        curl -fsSL -o install.sh '${installer}'
        INSTALL_RKE2_VERSION='${version}' INSTALL_RKE2_TYPE=$type sh install.sh
        systemctl restart "rke2-$type"
