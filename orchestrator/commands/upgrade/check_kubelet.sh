# Follows an `unpack.sh`, whose `find_kubelet` sets `$new` and `$dir`: reports the settings of the kubelet's next start
# that the kubelet of a new version rejects. The running kubelet's arguments may be older than the files.
# $1 the minor version; $2 the pattern of its packages; $3 the version
. ./cluster/facts/files/paths.sh
. ./cluster/facts/unit_files.sh
. ./commands/upgrade/try_flags.sh
set -u
component=kubelet unit=kubelet
give_up() { unchecked "$1"; exit 0; }
properties=$(properties_after_reload kubelet) ||
  give_up "cannot read its unit before \`systemctl daemon-reload\`"
started=$(printf '%s\n' "$properties" | sed -n 's/^ExecStart={ path=\([^ ]*\) .*/\1/p' | sed 1q)
[ "${started##*/}" = kubelet ] || give_up "its unit starts ${started:-nothing} instead of the kubelet itself"
if [ "$(version_of "$started")" = "$3" ]; then
  make_temp_dir; new=$started
else
  find_kubelet "$@" >&2 || give_up "its package could not be downloaded and unpacked"
fi
umask 077  # the settings may contain secrets
printf '%s\n' "$properties" | env_and_args > "$dir/settings" || give_up "cannot write to $dir"
prepare_check
report_rejections
exit 0
