# Simulate an upgrade with dnf.
# $1 `all`, `security` or `names`; $2 excluded packages; $3 packages that are only updated by name; $4 … the names
# updates.sh provides `$dir` (the temporary directory), `$RESTARTS` (a pattern for commands that restart services),
# `unnamed` (prints the packages of `$kept_back` that no argument matches) and `disks` (prints free space).
. ./cluster/facts/temp_dir.sh
. ./maintenance/nodes/updates/dnf_changes.sh
updates_of_dnf() {
  selection=$1 excluded=$2 kept_back=$3; shift 3
  link_cache "$dir/cache"
  if ! ask_dnf makecache --refresh > "$dir/output" 2>&1; then heading failed; tail -n 3 "$dir/output" | without_credentials | body; return; fi
  # Failing to update a named package is an error. Other packages are updated where possible.
  # Source: Kubernetes' documentation, "Installing kubeadm": `exclude=` of its repository holds its packages.
  case $selection in
    security) dnf_flags='--nobest --security' ;;
    all) dnf_flags=--nobest ;;
    names) dnf_flags='--best --setopt=*.excludepkgs=' ;;
  esac
  # `unmarked`: no repository says which updates are security updates.
  if [ "$selection" = security ] && ! grep -qs 'type="updateinfo"' "$dir"/cache/*/repodata/repomd.xml; then heading unmarked; fi
  skipped=$(unnamed "$@"; (set -f; printf '%s\n' $excluded))
  ask_dnf upgrade --assumeno $(skip_unavailable_flag) $dnf_flags --exclude="$(echo "$skipped" | paste -sd, -)" "$@" > "$dir/table" 2> "$dir/output"
  heading simulated; cat "$dir/table" "$dir/output" | body
  heading installed; rpm -qa --qf '%{NAME} %{EVR}\n' | sed 's/ 0:/ /' | body
  heading security; ask_dnf -q updateinfo list --updates --security 2> /dev/null | body
  # All packages with a newer version. Those that the simulation does not upgrade are reported as kept back.
  heading newer
  [ "$selection" = names ] ||
    with_temp_cache dnf_without_holds -q repoquery --upgrades ${dnf_flags#--nobest} --qf '%{name}\n' 2> /dev/null | body
  heading release; newer_release | body
  heading free; disks "$(dnf_cache)" | body
  # The packages whose scriptlets restart a service. `@NAME` starts the scriptlets of each package.
  heading restarts
  rpm -qa --qf '@%{NAME}\n%{PREIN}\n%{POSTIN}\n%{PREUN}\n%{POSTUN}\n%{POSTTRANS}\n' |
    awk -v restarts="$RESTARTS" '/^@/ { name = substr($0, 2) } $0 ~ restarts { print name }' | sort -u | body
}
# Amazon Linux only gets updates from the release that it is locked to.
# Source: its User Guide, "Deterministic upgrades through versioned repositories".
newer_release() {
  newest=$(ask_dnf -q check-release-update --latest-only --version-only 2> /dev/null | tail -n 1)
  current=$(cat /etc/dnf/vars/releasever 2> /dev/null || rpm -q --qf '%{VERSION}' system-release)
  [ "$newest" = "$current" ] || echo "$newest"
}
# Source: dnf.conf(5): some distributions skip unreachable repositories, which would hide updates.
# A repository's own setting overrides the global one.
ask_dnf() { with_temp_cache dnf "$@"; }
with_temp_cache() {
  program=$1; shift
  "$program" --setopt=skip_if_unavailable=0 --setopt='*.skip_if_unavailable=0' --setopt=cachedir="$dir/cache" \
    --setopt=system_cachedir="$dir/cache" --setopt=logdir="$dir" "$@"
}
