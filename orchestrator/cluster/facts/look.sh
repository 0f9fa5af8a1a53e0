# Print this host's Kubernetes versions, manifests and processes. The arguments are the remembered versions.
# Runs after: cluster/facts/with_packages.sh
. ./cluster/facts/node.sh
set -u
known_versions=$(printf '%s\n' "$@")
describe_node
