# `in_apt_sources MODE MINOR FILE…` prints the entries of Kubernetes in apt source files, with their minor changed to
# MINOR.
# The mode `only` prints these entries, `all` the whole file, and `told` a section for each file that has any.
# `disabled` prints the whole file with these entries commented out.
# `find_apt_sources` sets `known` to these sections, and `files` to all source files. Credentials do not leave the host.
# The entries have the layout of pkgs.k8s.io; or they offer kubeadm, according to apt; or they have a matching name;
# or they are those of the legacy repository.
# Source: sources.list(5): an entry is a line, or a stanza (deb822) in a file that ends with `.sources`. Options do not
# identify the repository, and a stanza may be disabled. Kubernetes documentation, "Changing The Kubernetes Package
# Repository": only the minor in the URL changes. Mirrors have the minor elsewhere in the path, in the suite or in a
# component. Busybox and mawk do not support `{2}`.
. ./cluster/facts/minors.sh
# `minors` (from minors.sh) and `entries` are awk code; the loader replaces the quoted line with that file.
# Call `find_apt_sources` first: it also sets `how` and `uris`, which say how to recognize the entries.
entries='
. ./cluster/facts/apt/sources.awk
'
in_apt_sources() {
  mode=$1 to=$2; shift 2
  awk -v mode="$mode" -v to="$to" -v how="$how" -v uris="$uris" "$minors$entries" "$@" < /dev/null
}
# `offering PACKAGE` prints the URIs of the repositories that have a package.
offering() { apt-cache madison "$1" 2> /dev/null | awk -F '|' '{ split($3, word, " "); printf " %s ", word[1] }'; }
find_apt_sources() {
  files=
  for file in /etc/apt/sources.list /etc/apt/sources.list.d/*.list /etc/apt/sources.list.d/*.sources; do
    if [ -f "$file" ]; then files="$files $file"; fi
  done
  unused='/core(:|%3a)?/[a-z_]+(:|%3a)?/v[0-9]|apt\.kubernetes\.io|kubernetes-xenial'
  uris=
  for how in layout apt name legacy; do
    if [ "$how" = apt ]; then uris=$(offering kubeadm); fi
    known=$(in_apt_sources told "" $files)
    [ -z "$known" ] || break
  done
  # Disabled entries. An Ubuntu release upgrade leaves those behind.
  [ -n "$known" ] || known=$(grep -l -i -E "$unused" /dev/null $files | sed 's/^/@@unused /')
}
