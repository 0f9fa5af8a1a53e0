# Like apt/offers.sh. With -q, dnf 5 would not report the status of a server that has no such repository.
. ./maintenance/packages/dnf/sandbox.sh
. ./cluster/facts/frame.sh
set -u
make_sandbox "$1"
sandboxed only -y repoquery --available --arch="$(uname -m),noarch" \
  --qf '%{name} | %{version}-%{release} | %{repoid}\n' kubeadm kubelet kubectl > "$dir/offered" 2> "$dir/errors"; rc=$?
heading update "$rc"; [ "$rc" = 0 ] || without_credentials < "$dir/errors" | body
heading madison; grep ' | ' "$dir/offered" | sort -rV | body
heading asked "$1"; in_dnf_sources told "$1" $files
case $known in @@unused*) printf '%s\n' "$known" ;; esac
