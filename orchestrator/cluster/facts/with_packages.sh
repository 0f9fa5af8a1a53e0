# Describe the Kubernetes packages, then run a command. ORCHESTRATOR_SOURCE_KIND is where the binaries come from: apt,
# dnf or files. A host with unpackaged binaries and a Kubernetes repository counts as one with packages.
. ./cluster/facts/apt/installed.sh
. ./cluster/facts/dnf/installed.sh
. ./cluster/facts/files/installed.sh
set -u
if from_apt; then
  source=apt; installed_by_apt
elif from_dnf; then
  source=dnf; installed_by_dnf
else
  source=files; installed_by_files
fi
heading install-method "$source"
ORCHESTRATOR_SOURCE_KIND=$source exec "$@"
