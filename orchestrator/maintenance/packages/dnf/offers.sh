# Like apt/offers.sh. With -q, dnf 5 would not report the status of a server that has no such repository.
. ./maintenance/packages/dnf/sandbox.sh; . ./cluster/facts/frame.sh
sandboxed only -y repoquery --available --arch="$(uname -m),noarch" \
  --qf '%{name} | %{version}-%{release} | %{repoid}\n' kubeadm kubelet kubectl > "$dir/offered" 2> "$dir/said"; rc=$?
head update "$rc"; [ "$rc" = 0 ] || without_credentials < "$dir/said" | body
head madison; grep ' | ' "$dir/offered" | sort -rV | body
head asked "$1"; in_sources told "$1" $files
case $known in @@unused*) printf '%s\n' "$known" ;; esac
