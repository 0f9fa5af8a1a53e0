# Prepare for binaries without packages: write the kubelet's unit, from which `packages/files` learns where they belong,
# and copy the standard CNI plugins from the control plane node, if the architecture matches.
# Source: Kubernetes' documentation, "Installing kubeadm", "Without a package manager"; the units of kubernetes/release.
# `$added` is the directory where the plan records its changes to this host. `$cluster` has the settings that were
# copied from a control plane node. `put SOURCE TARGET` installs a file, and keeps the original for an undo. `save FILE`
# keeps a copy for an undo.
. ./maintenance/nodes/membership/add/machine.sh
# $1 the version of the binaries
prepare_for_binaries() {
  bin_dir=/usr/bin
  [ -w "$bin_dir" ] || bin_dir=/opt/bin
  for name in kubeadm kubelet kubectl; do save "$(command -v "$name" || echo "$bin_dir/$name")"; done
  cat > "$cluster/unit" << END
[Unit]
Description=kubelet: The Kubernetes Node Agent
Wants=network-online.target
After=network-online.target
[Service]
Environment="KUBELET_KUBECONFIG_ARGS=--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --kubeconfig=/etc/kubernetes/kubelet.conf"
Environment="KUBELET_CONFIG_ARGS=--config=/var/lib/kubelet/config.yaml"
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
EnvironmentFile=-/etc/default/kubelet
EnvironmentFile=-/etc/sysconfig/kubelet
ExecStart=$(command -v kubelet || echo "$bin_dir/kubelet") \$KUBELET_KUBECONFIG_ARGS \$KUBELET_CONFIG_ARGS \$KUBELET_KUBEADM_ARGS \$KUBELET_EXTRA_ARGS
Restart=always
StartLimitInterval=0
RestartSec=10
[Install]
WantedBy=multi-user.target
END
  put "$cluster/unit" /etc/systemd/system/kubelet.service
  if [ -d "$cluster/$(uname -m)" ]; then
    (cd "$cluster/$(uname -m)" && find . -type f) | while read -r file; do
      [ -e "${file#.}" ] || put "$cluster/$(uname -m)/$file" "${file#.}"
    done
  fi
  echo "$1" > "$added/release"
}
