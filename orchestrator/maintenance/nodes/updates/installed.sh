# $1 … packages with versions
# Print their state, and which of them have at least that version. A version is compared only if it differs.
# `$dir` is a temporary directory.
. ./cluster/facts/frame.sh
. ./maintenance/nodes/updates/os_family.sh
. ./maintenance/nodes/updates/dnf_changes.sh
. ./cluster/facts/temp_dir.sh
set -u
make_temp_dir
family=$(os_family)
wanted=" $* "
tab=$(printf '\t')
# Read lines of name, version and status, and print the names that have at least their version in `$wanted`.
reached() {
  while IFS=$tab read -r name version _; do
    want=${wanted#* "$name"=}; want=${want%% *}
    if [ "$version" = "$want" ] || newer "$version" "$want"; then echo "$name"; fi
  done
}
case $family in
  apt)
    newer() { dpkg --compare-versions "$1" gt "$2"; }
    # As in apt's output, only packages of a foreign architecture keep the suffix `:ARCH`.
    native=$(dpkg --print-architecture)
    state=$(dpkg-query -W -f='${Package}:${Architecture}\t${Version}\t${Status}\n' $(for item; do echo "${item%%=*}"; done) \
      2> /dev/null | sed "s/^\([^:]*\):\(all\|$native\)$tab/\1$tab/")
    heading auto; apt-mark showauto | body
    ;;
  dnf)
    newer() { [ "$(printf '%s\n' "$1" "$2" | sort -V | tail -n 1)" = "$1" ]; }
    # Source: rpm, `lib/tagexts.c`: EVR has an epoch of 0 if the package states that. dnf leaves it out.
    state=$(
      rpm -q --qf '%{NAME}\t%{EVR}\tinstall ok installed\n' $(for item; do echo "${item%%=*}"; done) | sed -n "s/${tab}0:/$tab/; /$tab/p"
      # Report packages that are installed twice as half installed.
      duplicate_packages | sed "s/\$/${tab}0${tab}install ok half-installed/"
    )
    ;;
esac
heading packages; echo "$state" | body
heading reached; echo "$state" | reached | sort -u > "$dir/reached"; body < "$dir/reached"
# needrestart takes seconds, and is only useful after the installation.
if [ "$(wc -l < "$dir/reached")" -ge $# ] && command -v needrestart > /dev/null; then
  heading services; needrestart -b -l -r l 2> /dev/null | sed -n 's/^NEEDRESTART-SVC: //p' | body
fi
