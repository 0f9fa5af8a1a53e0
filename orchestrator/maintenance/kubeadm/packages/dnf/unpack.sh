# Like apt/unpack.sh. With the host's cache, dnf does not fetch the lists of all repositories.
# `$dir` is a temporary directory. `sandboxed` runs the package manager with temporary lists for the requested minor
# version.
# `unpack` puts kubeadm below `$dir/new`, and `installable` prints what blocks the packages.
# All functions take: $1 the minor version; $2 the package's version and revision.
# `prepare_unpack` also takes $4 and $6, a key and a URL for `simulate_move`, if any.
. ./maintenance/kubeadm/packages/dnf/sandbox.sh
prepare_unpack() {
  make_sandbox "$1" "${6:-}" "${4:-}"
  link_cache "$dir/cache"
  for id in $(repository_ids); do rm -rf -- "$dir/cache/$id"[-.]*; done
}
download_and_extract() {
  sandboxed all -y -q --setopt='*.gpgcheck=0' install --downloadonly "$1" > "$dir/dnf" 2>&1 ||
    { without_credentials < "$dir/dnf"; return 1; }
  file=$(find "$dir/cache" -type f -name "$1.*.rpm" | sed 1q)
  check_signature "$file" && extract "$file"
}
unpack() {
  if rpm -q --quiet "kubeadm-$2"; then mkdir -p "$dir/new/usr/bin"; cp /usr/bin/kubeadm "$dir/new/usr/bin"; return; fi
  download_and_extract "kubeadm-$2"
}
find_kubelet() {
  prepare_unpack "$1"
  new=$dir/new/usr/bin/kubelet
  file=$(find "$(dnf_cache)/" -name "kubelet-$2.rpm" | sort -V | tail -n 1)
  if [ -n "$file" ]; then check_signature "$file" && extract "$file"; else download_and_extract "kubelet-$2"; fi
}
# Source: dnf(8): with --assumeno, dnf exits with code 1 even if it could install the packages.
installable() {
  sandboxed all --assumeno install "kubeadm-$2" "kubelet-${2%-*}-*" "kubectl-${2%-*}-*" > "$dir/dnf" 2>&1 ||
    grep -q -i 'operation aborted' "$dir/dnf" ||
    echo "[ERROR Packages]: dnf cannot install the packages: $(sed -n '/^Error:\|^Failed to resolve/,$p' "$dir/dnf" | tr -s '\n ' ' ')"
}
