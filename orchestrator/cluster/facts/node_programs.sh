# The services that make up Kubernetes on this host, whatever their names: systemd knows which binary each one starts.
# `node_units` prints `PROGRAM UNIT STATE PROCESS PATH` for each that is running, has failed, or is enabled. If a script
# starts the binary, PATH is `-`. `unit_of PROGRAM` and `process_of PROGRAM` print a field of the first one.
# Source: k3s, `install.sh`: the unit is `k3s`, `k3s-agent` or `k3s-NAME`. RKE2 has `rke2-server` and `rke2-agent`.
. ./cluster/facts/processes.sh
# awk reads a `Runs=/proc/PID BINARY` line for each process, then each unit's properties, which end with a blank line.
node_units() {
  {
    find /proc/[0-9]*/exe -maxdepth 0 -printf 'Runs=%h %l\n'
    systemctl show --all '*.service' -p Id,Type,ExecStart,MainPID,ActiveState,UnitFileState
    echo
  } 2> /dev/null | awk '
    function ours(path) {
      sub(/.*\//, "", path)
      return path ~ /^(kubelet|kube-(proxy|apiserver|controller-manager|scheduler)|etcd|k3s|rke2)$/ ? path : ""
    }
    /^Runs=/ { sub(/.*\//, "", $1); runs[$1] = $2; next }
    /^ExecStart=/ { started = substr($2, 6); next }
    /=/ { split($0, pair, "="); unit[pair[1]] = pair[2]; next }
    {
      program = ours(started) ? ours(started) : ours(runs[unit["MainPID"]])
      wanted = unit["ActiveState"] != "inactive" || unit["UnitFileState"] == "enabled"
      sub(/\.service$/, "", unit["Id"])
      if (program && wanted && unit["Type"] != "oneshot")
        print program, unit["Id"], unit["ActiveState"], unit["MainPID"], ours(started) ? started : "-"
      started = ""; split("", unit)
    }'
}
unit_of() { node_units | awk -v program="$1" '$1 == program { print $2; exit }'; }
process_of() { node_units | awk -v program="$1" '$1 == program && $4 { print $4; exit }'; }
# `find_rancher` is true on a host of k3s or RKE2. It sets `rancher` to that name, and `rancher_data` to its directory.
# Source: k3s, `cmd/k3s/main.go`, and RKE2, `pkg/bootstrap`: they unpack their binaries to DIRECTORY/data/VERSION/bin.
# k3s overwrites its arguments (`proctitle`), so they are of no use.
find_rancher() {
  rancher=$(node_units | awk '$1 == "k3s" || $1 == "rke2" { print $1; exit }') rancher_data=''
  [ -n "$rancher" ] || return 1
  for process in $(process_of k3s) $(services kubelet); do
    rancher_data=$(readlink "/proc/$process/exe" | sed -n 's#/data/[^/]*/bin/[^/]*$##p')
    [ -z "$rancher_data" ] || return 0
  done
  rancher_data=/var/lib/rancher/$rancher
}
