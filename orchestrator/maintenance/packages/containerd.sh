# `containerd_dump` prints all settings of containerd. `containerd_setting PATTERN` prints the first text setting with
# such a name that is not empty.
# Source: containerd-config(8): `dump` includes defaults and imports. 1.x quotes with ", and 2.x with '.
. ./cluster/facts/layout.sh
containerd_dump() {
  if [ -f "$containerd_config" ]; then containerd --config "$containerd_config" config dump; else containerd config dump; fi
} 2> /dev/null
# Print VALUE from the first line `NAME = "VALUE"` on standard input whose name matches the pattern.
first_setting() { grep -E "^ *$1 = ['\"][^'\"]" | sed -E "s/^[^'\"]*.([^'\"]*).*/\1/; 1q"; }
containerd_setting() { containerd_dump | first_setting "$1"; }
