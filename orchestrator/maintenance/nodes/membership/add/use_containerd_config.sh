# Make containerd read the file that was just written, if its unit names another. That one may be read-only: Flatcar has
# `--config ${CONTAINERD_CONFIG}`, below /usr/share. Source: systemctl(1), `show`: `{ path=… ; argv[]=COMMAND ; … }`.
# `$cluster` has the settings that were copied from a control plane node. `put SOURCE TARGET` installs a file, and keeps
# the original for an undo.
. ./maintenance/nodes/membership/add/machine.sh
use_containerd_config() {
  started_by=$(systemctl show containerd -p ExecStart --value | sed -n '1s/.* argv\[\]=\([^;]*\) ;.*/\1/p')
  corrected=$(echo "$started_by" | sed -E 's#( (-c|--config)[= ])[^ ]+#\1/etc/containerd/config.toml#')
  if [ "$corrected" != "$started_by" ]; then
    printf '[Service]\nExecStart=\nExecStart=%s\n' "$corrected" > "$cluster/drop-in"
    put "$cluster/drop-in" /etc/systemd/system/containerd.service.d/zz-orchestrator-config.conf
    systemctl daemon-reload
  fi
}
