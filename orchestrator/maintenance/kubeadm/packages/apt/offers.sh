# Print the versions that the repository of a minor version offers, and its signing keys.
# $1 the minor version, such as 1.37; $2 a key for `with_key`, if any; $3 a URL for `simulate_move`, if any
# `$dir` is a temporary directory. `$files` lists all of the host's repository files. `$known` has a line `@@source FILE
# …` for each file with a Kubernetes repository. `sandboxed` runs the package manager with temporary lists for the
# requested minor version. `in_apt_sources MODE MINOR FILE…` finds the Kubernetes entries, and gives them that minor
# version, if any: `told` prints them as `@@source` sections.
. ./maintenance/kubeadm/packages/apt/sandbox.sh
. ./cluster/facts/frame.sh
. ./maintenance/kubeadm/packages/apt/keys.sh
set -u
make_sandbox "$1" "${3:-}" "${2:-}"
with_key "${2:-}"
sandboxed apt-get update > "$dir/output" 2>&1; rc=$?
heading update "$rc"; body < "$dir/output"
heading madison; sandboxed apt-cache madison kubeadm kubelet kubectl 2>/dev/null | body
heading asked "$1"; in_apt_sources told "$1" $files
case $known in @@unused*) printf '%s\n' "$known" ;; esac
# The host's copies of the repository's key, and the key that the repository has now. apt's helper knows apt's proxies and
# logins; curl takes a URL with a password outside of its arguments. Source: pkgs.k8s.io has Release.key next to
# InRelease.
[ -z "${2:-}" ] || exit 0
for file in $(key_files); do heading key "$file"; keys_in "$file" | base64 | body; done
url=$(sandboxed apt-get update --print-uris 2> /dev/null | sed -n "s#^'\(.*\)/InRelease' .*#\1/Release.key#p" | sed 1q)
case $url in
  "") ;;
  *://*@*) echo "url = \"$url\"" | curl -q -fsSL -m 15 -K - -o "$dir/Release.key" ;;
  *) sandboxed /usr/lib/apt/apt-helper download-file "$(echo "$url" | sed 's/^file:/copy:/')" "$dir/Release.key" ;;
esac > /dev/null 2>&1
if [ -f "$dir/Release.key" ]; then heading published; dd if="$dir/Release.key" bs=64k count=1 2> /dev/null | base64 | body; fi
