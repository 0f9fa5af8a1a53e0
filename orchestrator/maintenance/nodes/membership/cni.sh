# `is_other_network PATH` succeeds for an entry of /etc/cni/net.d that belongs to Podman or nerdctl. The files are only
# read on the host, because those of network plugins may contain tokens.
# Source: podman-network-create(1): with the CNI backend, a network is the file NAME.conflist, and its bridge is
# cni-podmanN. nerdctl, `pkg/netutil`: nerdctl-NAME.conflist with a `nerdctlID`, also in a directory for each namespace.
# The files of Kubernetes' network plugins begin with a number, because the container runtime uses the first one.
is_other_network() {
  case ${1##*/} in *podman* | nerdctl* | cni.lock | [!0-9]*.conflist) return 0 ;; esac
  grep -r -q -s -e cni-podman -e nerdctlID -- "$1"
}
