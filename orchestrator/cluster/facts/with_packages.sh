# Describe the Kubernetes packages, then run a command. ORCHESTRATOR_SOURCE_KIND is where the binaries come from: apt,
# dnf or files. A host with unpackaged binaries and a Kubernetes repository counts as one with packages.
# The file `plain-binaries` overrides this, for versions that no repository has anymore.
. ./cluster/facts/apt/installed.sh
. ./cluster/facts/dnf/installed.sh
. ./cluster/facts/files/installed.sh
set -u
if [ -e /etc/orchestrator/plain-binaries ]; then
  source=files; installed_by_files
elif from_apt; then
  source=apt; installed_by_apt
elif from_dnf; then
  source=dnf; installed_by_dnf
else
  source=files; installed_by_files
fi
heading install-method "$source"
ORCHESTRATOR_SOURCE_KIND=$source exec "$@"
