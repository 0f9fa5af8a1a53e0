# shellcheck disable=SC2154  # collect_settings.sh sets `dir` and `runtime`
# `collect_apt_sources MINOR` copies the apt sources of Kubernetes and of the runtime, with their keys.
# `$files` lists all of the host's repository files. `in_apt_sources MODE MINOR FILE…` finds the Kubernetes entries, and
# gives them that minor version, if any: `only` prints just those entries; `told` prints them as `@@source` sections.
. ./cluster/facts/apt/sources.sh
# `$known` lists the matching sources as `@@source FILE …`; see cluster/facts/apt/sources.sh.
# `copy_apt_sources NAME MINOR` writes the entries of `$known` into files called NAME. One may have a password.
copy_apt_sources() {
  for file in $(echo "$known" | sed -n 's/^@@source \([^ ]*\).*/\1/p'); do
    copied=$dir/$1/$1.${file##*.}
    [ -e "$copied" ] || { : > "$copied"; chmod --reference="$file" "$copied"; }
    { in_apt_sources only "$2" "$file"; echo; } >> "$copied"
  done
}
collect_apt_sources() {
  find_apt_sources
  copy_apt_sources kubernetes "$1"
  # The runtime's package may come from a repository other than the distribution's, which each host already has.
  distribution_uris=$(offering base-files) uris=
  for uri in $(offering "$runtime"); do case "$distribution_uris" in *" $uri "*) ;; *) uris="$uris $uri " ;; esac; done
  # Make `in_apt_sources` match the sources with these `$uris`.
  how=apt known=
  [ -z "$uris" ] || known=$(in_apt_sources told "" $files)
  copy_apt_sources containerd ""
  # Source: sources.list(5), Signed-By: files or fingerprints, separated by commas or spaces. Without it, all keys that
  # apt trusts count. Those of the distribution come with a package.
  for key in $(cat "$dir"/kubernetes/* "$dir"/containerd/* 2> /dev/null |
    sed -n 's/.*[Ss]igned-[Bb]y[=:] *\([^]]*\).*/\1/p' | tr ', ' '\n\n'); do
    case $key in /*) copy keys "$key" ;; esac
  done
  if grep -L -i -s signed-by "$dir"/kubernetes/* "$dir"/containerd/* | grep -q .; then
    for key in /etc/apt/trusted.gpg /etc/apt/trusted.gpg.d/*; do
      dpkg-query -S "$key" > /dev/null 2>&1 || copy keys "$key"
    done
  fi
}
