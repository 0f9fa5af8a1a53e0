# Print the versions that the repository of the minor version $1 offers, in the format of `apt-cache madison`.
# Like apt/offers.sh. With -q, dnf 5 would not report the status of a server that has no such repository.
# `$dir` is a temporary directory. `$files` lists all of the host's repository files. `$known` has a line `@@source FILE
# …` for each file with a Kubernetes repository. `sandboxed` runs the package manager with temporary lists for the
# requested minor version. `in_dnf_sources MODE MINOR FILE…` finds the Kubernetes entries, and gives them that minor
# version, if any: `told` prints them as `@@source` sections.
. ./maintenance/kubeadm/packages/dnf/sandbox.sh
. ./cluster/facts/frame.sh
set -u
make_sandbox "$1" "${3:-}" "${2:-}"
sandboxed only -y repoquery --available --arch="$(uname -m),noarch" \
  --qf '%{name} | %{version}-%{release} | %{repoid}\n' kubeadm kubelet kubectl > "$dir/offered" 2> "$dir/errors"; rc=$?
heading update "$rc"; [ "$rc" = 0 ] || without_credentials < "$dir/errors" | body
heading madison; grep ' | ' "$dir/offered" | sort -rV | body
heading asked "$1"; in_dnf_sources told "$1" $files
case $known in @@unused*) printf '%s\n' "$known" ;; esac
