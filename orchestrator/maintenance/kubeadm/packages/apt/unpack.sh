# $1 the minor version; $2 the package revision; $3 the version; $4 a key for `with_key`, if any
# $6 a URL for `simulate_move`, if any
# With these arguments, and after `prepare_unpack`, `unpack` puts that kubeadm below `$dir/new`, and `installable`
# prints what blocks the packages.
# `$files` lists all of the host's repository files. `sandboxed` runs the package manager with temporary lists for the
# requested minor version. `in_apt_sources MODE MINOR FILE…` finds the Kubernetes entries, and gives them that minor
# version, if any: `all` prints the whole file.
. ./maintenance/kubeadm/packages/apt/sandbox.sh
prepare_unpack() { make_sandbox "$1" "${6:-}" "${4:-}"; with_key "${4:-}"; }
unpack() {
  sandboxed apt-get update && cd "$dir" && sandboxed apt-get download "kubeadm=$2" && dpkg-deb -x kubeadm_*.deb "$dir/new"
}
# `find_kubelet MINOR PATTERN VERSION` sets `$dir`, and `$new` to the kubelet that prefetch.sh has downloaded. A host that
# empties apt's cache after each installation downloads it again.
find_kubelet() {
  make_sandbox "$1"
  new=$dir/new/usr/bin/kubelet
  deb=$(find /var/cache/apt/archives/ -maxdepth 1 -name "kubelet_$2.deb" | sort -V | tail -n 1)
  if [ -n "$deb" ]; then dpkg-deb -x "$deb" "$dir/new"; return; fi
  sandboxed apt-get update && cd "$dir" && sandboxed apt-get download "kubelet=$2" && dpkg-deb -x kubelet_*.deb "$dir/new"
}
# Otherwise, a problem with the kubelet package would only show after the drain. So simulate the installation now, with
# all of the host's sources and lists, as `install.sh` does.
simulated() {
  sandboxed apt-get install -s -y --allow-downgrades --ignore-hold --allow-change-held-packages --no-remove \
    -o Dir::Etc::sourceparts="$dir/all" "kubeadm=$1" "kubelet=$1" "kubectl=$1" $2
}
installable() {
  mkdir "$dir/all"
  for file in $files; do in_apt_sources all "$1" "$file" > "$dir/all/$(part "$file")"; done
  cp -s /var/lib/apt/lists/*_* "$dir/lists/" 2> /dev/null
  any_revision="${2%-*}-*"
  # awk keeps apt's errors, and its indented lists of removed packages and unmet dependencies.
  simulated "$any_revision" "" > "$dir/apt" 2>&1 || simulated "$any_revision" "cri-tools kubernetes-cni" > /dev/null 2>&1 ||
    echo "[ERROR Packages]: apt cannot install the packages: $(awk '/REMOVED:$|unmet dependencies:$/ { on = 1; print; next }
      /^ / && on { print; next } { on = 0 } /^E: / { print }' "$dir/apt" | tr -s '\n ' ' ')"
}
