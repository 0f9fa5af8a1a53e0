# `containerd_dump` prints all settings of containerd. `containerd_setting PATTERN` prints the first text setting with
# such a name that is not empty.
# Source: containerd-config(8): `dump` includes defaults and imports. 1.x quotes with ", and 2.x with '.
# Source: containerd 2.0.5, `cmd/containerd/command/config.go`: `dump` shows the defaults instead of the CRI settings of
# a version 2 file. `migrate` prints them, and changes no file. From 2.0.6 on, both are the same; 1.x has no `migrate`.
. ./cluster/facts/layout.sh
containerd_dump() (
  case $(containerd --version) in *" v2.0."* | *" 2.0."*) verb=migrate ;; *) verb=dump ;; esac
  if [ -f "$containerd_config" ]; then containerd --config "$containerd_config" config "$verb"; else containerd config "$verb"; fi
) 2> /dev/null
# Print VALUE from the first line `NAME = "VALUE"` on standard input whose name matches the pattern.
first_setting() { grep -E "^ *$1 = ['\"][^'\"]" | sed -E "s/^[^'\"]*.([^'\"]*).*/\1/; 1q"; }
containerd_setting() { containerd_dump | first_setting "$1"; }
