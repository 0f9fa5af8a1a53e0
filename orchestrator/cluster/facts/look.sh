# Print this host's Kubernetes versions, manifests and processes.
# Runs after: cluster/facts/with_packages.sh
. ./cluster/facts/node.sh
set -u
describe_node
