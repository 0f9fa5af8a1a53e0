# shellcheck disable=SC2154 # a part of ../collect_settings.sh
# The repositories of Kubernetes and of the runtime, with their keys. A file may have a password.
# The distribution's come with a package, and redhat.repo belongs to one host's subscription: each host has its own.
. ./maintenance/packages/dnf/sources.sh
mkdir "$dir/dnf" "$dir/dnf/keys"
# `keep NAME MINOR` writes the sections of `$known` into NAME.repo, and copies the files that they name.
keep() {
  for file in $(echo "$known" | sed -n 's/^@@source \([^ ]*\).*/\1/p'); do
    [ "${file##*/}" != redhat.repo ] && [ -z "$(package_of "$file")" ] || continue
    kept=$dir/dnf/$1.repo
    [ -e "$kept" ] || { : > "$kept"; chmod --reference="$file" "$kept"; }
    { in_sources only "$2" "$file"; echo; } >> "$kept"
  done
  [ -e "$dir/dnf/$1.repo" ] || return 0
  for key in $(setting 'gpgkey|sslcacert' "$2"); do
    case ${key#file://} in /*) [ -n "$(package_of "${key#file://}")" ] || copy dnf/keys "${key#file://}" ;; esac
  done
}
keep kubernetes "$1"
if [ -n "$runtime" ]; then
  offering() { despite_others -q "$@" repoquery --available --qf '%{repoid}\n' "$runtime" 2> /dev/null | grep .; }
  how=dnf ids=" $({ offering -C || offering --setopt=timeout=10; } | sort -u | tr '\n' ' ')"
  known=$(in_sources told "" $files)
  keep containerd ""
fi
