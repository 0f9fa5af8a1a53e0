# shellcheck disable=SC2154  # the caller sets `plan` and `units`
# The components in `$units` (`NAME=UNIT …`) are services, the others static pods. `unit_of NAME` prints the unit, if
# there is one. `alive NAME` is true while a component has a process. `hold NAME` stops a service and keeps it down,
# `release NAME` starts it again.
# A stop alone would not last: a boot, `Wants=` of another unit, or configuration management starts the unit again, and
# masking fails for a unit whose file is in /etc. A drop-in with a false condition keeps it down, and names the run.
# Source: systemd.unit(5), "Conditions and Asserts". systemctl(1), `--job-mode`: units that require this one stay up.
# Nothing waits for systemd: etcd of `Type=notify` reports its start only with a quorum, and a unit may have no timeout.
. ./cluster/facts/processes.sh
. ./cluster/facts/services_unit.sh
unit_of() { for pair in $units; do case $pair in "$1="*) echo "${pair#*=}" ;; esac; done; }
drop_ins() { echo "/etc/systemd/system/$(unit_of "$1").d"; }
# `hold_of NAME` prints the path of the drop-in. `property UNIT KEY` prints a property of a systemd unit.
hold_of() { echo "$(drop_ins "$1")/orchestrator-hold-$plan.conf"; }
at_rest() { case $(property "$(unit_of "$1")" ActiveState) in inactive | failed) ;; *) false ;; esac; }
alive() {
  if [ -z "$(unit_of "$1")" ]; then runs "$1"; else property "$(unit_of "$1")" MainPID | grep -q '^[1-9]'; fi
}
hold() (
  file=$(hold_of "$1"); umask 022; mkdir -p -- "$(drop_ins "$1")"
  printf '%s\n' "# orchestrator keeps this unit down until $plan is resumed or undone." '[Unit]' \
    "ConditionPathExists=!$file" > "$file.new" || { rm -f -- "$file.new"; exit 1; }
  sync -d -- "$file.new"; mv -- "$file.new" "$file"; rm -f -- "$file.gone"
  sync -d -- "$(drop_ins "$1")" /etc/systemd/system
  systemctl daemon-reload
  systemctl stop --no-block --job-mode=ignore-requirements -- "$(unit_of "$1")"
)
# `.gone` stays until the unit was started. A unit that has failed too often starts only after `reset-failed`.
release() (
  file=$(hold_of "$1")
  [ ! -e "$file" ] || mv -- "$file" "$file.gone"
  systemctl daemon-reload
  systemctl reset-failed -- "$(unit_of "$1")" 2> /dev/null || true
  systemctl start --no-block -- "$(unit_of "$1")"
  rm -f -- "$file.gone"; rmdir -- "$(drop_ins "$1")" 2> /dev/null || true
)
# `static_among NAME…` is true if one of them is a static pod.
static_among() { for each in "$@"; do [ -n "$(unit_of "$each")" ] || return 0; done; false; }
