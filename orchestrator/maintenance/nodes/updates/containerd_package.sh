# Read a package from the host's repositories, with package lists in the temporary directory `$dir`.
# `list_versions PACKAGE` prints the versions on offer, the newest first.
# `unpack_version PACKAGE VERSION` prints a simulated installation, and puts the package's files below `$dir/new`.
# Both go on if a repository is unreachable: old hosts often have one that no longer exists.
. ./cluster/facts/frame.sh
. ./maintenance/nodes/updates/os_family.sh
. ./maintenance/nodes/updates/apt_updates.sh
. ./maintenance/kubeadm/packages/dnf/sandbox.sh
refresh_lists() {
  selection=names
  if [ "$(os_family)" = dnf ]; then link_cache "$dir/cache"; else prepare_lists; fi
}
# Source: seen with dnf 5.4: `--refresh` expires the cache that the options before it have chosen.
with_any_repository() {
  dnf_without_holds --setopt='*.skip_if_unavailable=1' --setopt=cachedir="$dir/cache" \
    --setopt=system_cachedir="$dir/cache" --setopt=logdir="$dir" --refresh "$@"
}
list_versions() {
  if [ "$(os_family)" = dnf ]; then
    with_any_repository -q repoquery --available --qf '%{evr}\n' "$1" | sed 's/^0://' | sort -r -V
  else
    with_temp_state apt-cache madison "$1" | awk -F ' *[|] *' '$3 ~ /Packages$/ { print $2 }'
  fi
}
unpack_version() {
  if [ "$(os_family)" = dnf ]; then
    # dnf would import a key to check the signature, so rpm checks it with the keys that it has.
    with_any_repository -y --setopt='*.gpgcheck=0' upgrade --downloadonly "$1-$2" || return
    file=$(find "$dir/cache" "$(dnf_cache)/" -type f -name "$1-${2#*:}.*.rpm" | sed 1q)
    if rpmkeys --checksig "$file" | grep -q 'signatures OK$'; then extract "$file"; fi
  else
    with_temp_state apt-get -s -y --no-remove --allow-change-held-packages install "$1=$2" || return
    (cd "$dir" && with_temp_state apt-get -q download "$1=$2" && dpkg-deb -x "$1"_*.deb new) || true
  fi
}
