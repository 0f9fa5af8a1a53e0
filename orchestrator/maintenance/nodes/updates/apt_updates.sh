# Simulate an upgrade with fresh package lists. The lists and all other state are kept in the temporary directory, so
# the host's own files do not change.
# $1 `all`, `security` or `names`; $2 excluded packages; $3 packages that are only updated by name; $4 … the names
# updates.sh provides `$dir` (the temporary directory), `$RESTARTS` (a pattern for commands that restart services),
# `unnamed` (prints the packages of `$kept_back` that no argument matches) and `disks` (prints free space).
. ./cluster/facts/temp_dir.sh
updates_of_apt() {
  selection=$1 excluded=$2 kept_back=$3; shift 3
  prepare_lists || return
  installed "$excluded" > "$dir/excluded"
  installed "$*" | grep -vxF -f "$dir/excluded" > "$dir/named"
  { installed "$(unnamed "$@")"; cat "$dir/excluded"; } > "$dir/kept_back"
  rewrite_holds < /var/lib/dpkg/status > "$dir/status"
  with_temp_state apt-cache pkgnames > "$dir/known"
  # `unmarked`: no archive provides security updates. `absent`: the package names that apt does not know.
  [ "$selection" != security ] || with_temp_state apt-cache policy | grep -qE '^ +release .*(a=[^,]*-security|l=Debian-Security)(,|$)' ||
    heading unmarked
  heading absent; (set -f; printf '%s\n' $excluded "$@") | grep -v '[*?]' | grep -vxF -f "$dir/known" | body
  apt_upgrade -s > "$dir/output" 2>&1; rc=$?
  heading simulated "$rc"; body < "$dir/output"
  heading download; apt_upgrade --print-uris 2> /dev/null | body
  heading free; disks /var/cache/apt/archives | body
  heading reboots; packages_with_script reboot-required | body
  heading restarts; packages_with_script "$RESTARTS" | body
}
prepare_lists() {
  mkdir -p "$dir/lists/partial"
  cp -s /var/lib/apt/lists/*_* "$dir/lists/" 2> /dev/null
  preferences > "$dir/preferences"
  with_temp_state apt-get update -q -o APT::Update::Error-Mode=any > "$dir/output" 2>&1 && ! grep -q '^E' "$dir/output" && return
  heading failed; grep '^[EW]' "$dir/output" | body
  return 1
}
# For `security`, only versions from security archives count.
# Source: `50unattended-upgrades`: on Debian the label Debian-Security, on Ubuntu the suites `…-security`.
# apt_preferences(5): of several general forms the first one counts, and specific forms count more. `now` are the
# installed versions.
preferences() {
  if [ "$selection" = security ]; then
    printf 'Package: *\nPin: release %s\nPin-Priority: %s\n\n' \
      a=now 100 'a=*-security' 500 l=Debian-Security 500 'a=*' 1
  fi
  for file in /etc/apt/preferences.d/* /etc/apt/preferences; do
    if [ -f "$file" ]; then cat "$file"; echo; fi
  done
}
# Run an apt command with the lists, caches and preferences in the temporary directory.
with_temp_state() {
  "$@" -o Dir::State::lists="$dir/lists" -o Dir::Cache::pkgcache="$dir/packages" \
    -o Dir::Cache::srcpkgcache="$dir/sources" -o Dir::Etc::preferences="$dir/preferences" \
    -o Dir::Etc::preferencesparts=/dev/null -o APT::Sandbox::User=root -o Acquire::Retries=1 -o Acquire::http::Timeout=15
}
# Run apt-get for the selected updates. Callers pass `-s` or `--print-uris`, so nothing is installed.
apt_upgrade() {
  if [ "$selection" = names ]; then
    set -- "$@" install --only-upgrade $(cat "$dir/named")
  else
    set -- "$@" upgrade --with-new-pkgs
  fi
  with_temp_state apt-get -y --no-remove --allow-change-held-packages -o Dir::State::status="$dir/status" "$@"
}
# Print the installed packages that match these names and patterns.
installed() (
  set -f
  [ -z "$1" ] || dpkg-query -W -f='${db:Status-Status} ${Package}\n' $1 2> /dev/null | sed -n 's/^installed //p' | sort -u
)
# Rewrite dpkg's status file: hold the packages that are kept back, and unhold the named ones.
rewrite_holds() {
  awk -v kept_back="$dir/kept_back" -v named="$dir/named" '
    BEGIN { while ((getline name < named) > 0) to[name] = "install"; while ((getline name < kept_back) > 0) to[name] = "hold" }
    /^Package: / { name = $2 }
    /^Status: / && (name in to) { $2 = to[name] }
    { print }'
}
# Print the packages whose maintainer scripts match this pattern.
packages_with_script() {
  grep -lE "$1" /var/lib/dpkg/info/*.postinst /var/lib/dpkg/info/*.prerm 2> /dev/null |
    sed 's|.*/||; s/\.[a-z]*$//; s/:.*//' | sort -u
}
