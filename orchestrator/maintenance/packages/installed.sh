# `$source` is where the host's Kubernetes binaries come from: apt, dnf or files. A host with unpackaged binaries and a
# Kubernetes repository counts as one with packages.
. ./maintenance/packages/apt/installed.sh; . ./maintenance/packages/dnf/installed.sh; . ./maintenance/packages/files/installed.sh
for source in apt dnf files; do
  if "from_$source"; then break; fi
done
head programs "$source"
"installed_by_$source"
