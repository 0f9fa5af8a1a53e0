# shellcheck disable=SC2154  # collect_settings.sh sets `dir` and `runtime`
# `collect_repositories MINOR` copies those of Kubernetes and of the runtime, with their keys. A file may have a password.
# The distribution's come with a package, and redhat.repo belongs to one host's subscription: each host has its own.
# `$files` lists all of the host's repository files. `despite_others` runs dnf without holds, and only needs the
# Kubernetes repositories to be reachable. `in_dnf_sources MODE MINOR FILE…` finds the Kubernetes entries, and gives
# them that minor version, if any: `only` prints just those entries; `told` prints them as `@@source` sections.
. ./cluster/facts/dnf/sources.sh
# `$known` lists the matching repositories as `@@source FILE …`; see cluster/facts/dnf/sources.sh.
# `copy_repositories NAME MINOR` writes the sections of `$known` into NAME.repo, and copies the files that they name.
copy_repositories() {
  for file in $(echo "$known" | sed -n 's/^@@source \([^ ]*\).*/\1/p'); do
    [ "${file##*/}" != redhat.repo ] && [ -z "$(package_of "$file")" ] || continue
    copied=$dir/dnf/$1.repo
    [ -e "$copied" ] || { : > "$copied"; chmod --reference="$file" "$copied"; }
    { in_dnf_sources only "$2" "$file"; echo; } >> "$copied"
  done
  [ -e "$dir/dnf/$1.repo" ] || return 0
  for key in $(setting 'gpgkey|sslcacert' "$2"); do
    case ${key#file://} in /*) [ -n "$(package_of "${key#file://}")" ] || copy dnf/keys "${key#file://}" ;; esac
  done
}
repositories_with_runtime() { despite_others -q "$@" repoquery --available --qf '%{repoid}\n' "$runtime" 2> /dev/null | grep .; }
collect_repositories() {
  find_dnf_sources
  mkdir "$dir/dnf" "$dir/dnf/keys"
  copy_repositories kubernetes "$1"
  if [ -n "$runtime" ]; then
    # Make `in_dnf_sources` match the repositories that offer the runtime. Try dnf's cache first.
    how=dnf ids=" $({ repositories_with_runtime -C || repositories_with_runtime --setopt=timeout=10; } | sort -u | tr '\n' ' ')"
    known=$(in_dnf_sources told "" $files)
    copy_repositories containerd ""
  fi
}
