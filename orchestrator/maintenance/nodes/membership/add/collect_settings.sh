# Print a tar archive with what a new node has to have like the others: the settings of the container runtime, the
# repositories of Kubernetes and of the runtime with their keys, kernel settings, and whether nodes may swap.
# The traits are `files` for binaries without packages, and `cgroupfs` and `swap` from the kubelet's configuration.
# Parameters: minor traits...
. ./maintenance/nodes/membership/add/staging.sh
. ./cluster/facts/minors.sh
. ./maintenance/nodes/membership/add/package_of.sh
. ./cluster/facts/layout.sh
. ./maintenance/kubeadm/packages/containerd.sh
. ./maintenance/nodes/membership/add/apt/collect.sh
. ./maintenance/nodes/membership/add/dnf/collect.sh
family=$(os_family) traits=" $* "
has_trait() { case $traits in *" $1 "*) ;; *) false ;; esac; }
command -v tar > /dev/null || { echo "this host has no tar: install it, then resume" >&2; exit 1; }
make_staging_dir
mkdir "$dir/files" "$dir/keys" "$dir/kubernetes" "$dir/containerd"
# `copy SUBDIRECTORY PATH` adds a file or directory to the archive, if it exists.
copy() { [ ! -e "$2" ] || (cd / && cp -a --parents -- ".$2" "$dir/$1"); }
runtime=$(package_of "$(command -v containerd)")
echo "$runtime" > "$dir/runtime"
(. /etc/os-release; echo "$ID $(dpkg --print-architecture 2> /dev/null) ${VERSION_CODENAME:-}") > "$dir/system"
case $family in
  apt) collect_apt_sources "$1" ;;
  dnf) collect_repositories "$1" ;;
esac
# Source: systemd.unit(5): drop-ins of the service have its proxy. update-ca-certificates(8): the site's own CAs,
# such as that of its registry.
# The contents only: through a copy of a symlink, the `rm` below would delete this host's own file.
mkdir -p "$dir/files/etc/containerd"
[ ! -d /etc/containerd ] || cp -a /etc/containerd/. "$dir/files/etc/containerd"
# The main file is copied separately, from wherever containerd reads it. On Flatcar that is below /usr/share.
rm -f -- "$dir/files/etc/containerd/config.toml"
[ ! -e "$containerd_config" ] || cp -L -p -- "$containerd_config" "$dir/config.toml"
copy files /usr/local/share/ca-certificates
copy files /etc/pki/ca-trust/source/anchors
copy files /etc/systemd/system/containerd.service.d
# For a containerd that cannot read these settings: what matters of them, in the format that all versions since 1.3
# read. Source: containerd, `docs/cri/config.md` and `version/version.go`; Kubernetes' documentation, "Container
# Runtimes".
# `config_value KEYS` prints the first value of one of these keys in containerd's effective configuration.
config_value() { sed -n -E "s/^ *($1) = \\[?['\"]([^'\"]+)['\"].*/\2/p" "$dir/dump" | sed 1q; }
containerd_dump > "$dir/dump"
image=$(config_value 'sandbox|sandbox_image') registries=$(config_value config_path) plugins=$(config_value 'bin_dirs?') systemd_cgroup=true
! has_trait cgroupfs || systemd_cgroup=false
cri='plugins."io.containerd.grpc.v1.cri"'
cat > "$dir/plain.toml" << END
version = 2
[$cri]
  sandbox_image = "${image:-registry.k8s.io/pause:3.10}"
[$cri.registry]
  config_path = "$registries"
[$cri.cni]
  bin_dir = "${plugins:-/opt/cni/bin}"
[$cri.containerd.runtimes.runc]
  runtime_type = "io.containerd.runc.v2"
[$cri.containerd.runtimes.runc.options]
  SystemdCgroup = $systemd_cgroup
END
# Where containerd looks for network plugins: its own default, and that of Debian's package.
for plugin in /opt/cni/bin/loopback /usr/lib/cni/loopback; do
  package_of "$plugin"
done | sort -u > "$dir/plugins"
# A network plugin installs itself into the first, so operators link the two.
for directory in /opt/cni/bin /usr/lib/cni; do
  [ ! -L "$directory" ] || echo "$directory $(readlink -f -- "$directory")"
done > "$dir/plugin-links"
if has_trait files; then
  mkdir "$dir/$(uname -m)"
  for name in loopback portmap bridge ptp host-local bandwidth; do copy "$(uname -m)" "${plugins:-/opt/cni/bin}/$name"; done
fi
getenforce > "$dir/selinux" 2> /dev/null
for key in net/ipv4/ip_forward net/ipv6/conf/all/forwarding \
  net/bridge/bridge-nf-call-iptables net/bridge/bridge-nf-call-ip6tables; do
  ! grep -q -s '^1$' "/proc/sys/$key" || echo "$key"
done > "$dir/kernel"
! has_trait swap || : > "$dir/swap"
check_staged_files
rm "$dir/dump"  # only now, because the freed space would hide that /run was full
tar --create --file=- --directory="$dir" .
