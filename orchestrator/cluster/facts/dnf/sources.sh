# `find_dnf_sources` sets `files` to all `.repo` files, `known` to a report of their Kubernetes sections, and `how` and
# `ids` to the way it recognized them: by the URL layout, by name, or because dnf finds kubeadm there. Call it first.
# `in_dnf_sources MODE MINOR FILE…` prints these sections, with their minor changed to MINOR. The mode `told` prints the
# report, `all` the whole file, and `held` is `all` with an `exclude=` for the packages. `disabled` is the whole
# file with these sections commented out. With `how=legacy`, they are those of the legacy repository.
# `setting KEY MINOR` prints the words of a setting of these sections; KEY is a regular expression.
# Source: dnf.conf(5): a value continues on lines that begin with a space. Kubernetes documentation, "Changing The
# Kubernetes Package Repository": the minor is in `baseurl` and in `gpgkey`.
. ./cluster/facts/minors.sh
. ./cluster/facts/dnf/dnf.sh
# `minors` (from minors.sh) and `sections` are awk code; the loader replaces the quoted line with that file.
sections='
. ./cluster/facts/dnf/sources.awk
'
in_dnf_sources() {
  mode=$1 to=$2; shift 2
  awk -v mode="$mode" -v to="$to" -v how="$how" -v ids="$ids" "$minors$sections" "$@" < /dev/null
}
setting() { in_dnf_sources "^($1)\$" "${2:-}" $files; }
repository_ids() { echo "$known" | sed -n 's/^ \[\([^]]*\)\].*/\1/p'; }
# `despite_others ARGUMENT…` is `dnf_without_holds`, and only the Kubernetes repositories must be reachable.
# Source: dnf.conf(5): a repository's own setting overrides the global one.
despite_others() {
  dnf_without_holds --setopt='*.skip_if_unavailable=1' $(repository_ids | sed 's/.*/--setopt=&.skip_if_unavailable=0/') "$@"
}
find_dnf_sources() {
  files='' ids='' known=''
  for file in /etc/yum.repos.d/*.repo; do
    if [ -f "$file" ]; then files="$files $file"; fi
  done
  for how in layout name dnf; do
    if [ "$how" = dnf ]; then ids=" $(despite_others -q -C repoquery --qf '%{repoid} ' kubeadm 2> /dev/null | tr '\n' ' ')"; fi
    known=$(in_dnf_sources told "" $files)
    [ -z "$known" ] || return 0
  done
  known=$(grep -l -i -E '/core(:|%3a)?/[a-z_]+(:|%3a)?/v[0-9]|kubernetes-el[0-9]' /dev/null $files | sed 's/^/@@unused /')
}
