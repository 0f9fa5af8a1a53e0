# The ConfigMaps with outdated CAs, the kubeconfig in cluster-info, and this node's CA file in base64.
# Runs after: cluster/facts/with_own_api.sh
. ./commands/certificates/published.sh
set -u
# `section NAME COMMAND…` prints a command's output. These commands are functions of published.sh.
section unpublished unpublished
section cluster-info value kube-public cluster-info kubeconfig
section ca encoded_ca
