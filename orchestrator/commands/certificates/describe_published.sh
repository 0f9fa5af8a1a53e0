# Runs after: cluster/facts/with_own_api.sh
. ./commands/certificates/published.sh
set -u
section unpublished unpublished
section cluster-info value kube-public cluster-info kubeconfig
section ca encoded_ca
