# `$source` is where the host's Kubernetes binaries come from: apt, dnf or files. A host with unpackaged binaries and a
# Kubernetes repository counts as one with packages.
. ./programs/apt/installed.sh; . ./programs/dnf/installed.sh; . ./programs/files/installed.sh
for source in apt dnf files; do
  if "from_$source"; then break; fi
done
head programs "$source"
"installed_by_$source"
