# Print the settings of a host that an upgrade changes or depends on, other than the YAML files of read_files.sh.
. ./cluster/facts/frame.sh
set -u
! systemctl is-active --quiet systemd-resolved 2> /dev/null || heading resolved
[ ! -e /run/systemd/resolve/resolv.conf ] || heading resolv-conf
ask flags cat /var/lib/kubelet/kubeadm-flags.env
ask instance cat /var/lib/kubelet/instance-config.yaml
for file in /etc/kubernetes/*.conf; do
  [ ! -f "$file" ] || { heading kubeconfig "${file##*/}"; grep -vE -e '-data"?:|token|password|secret' "$file" | body; }
done

# List the packages' systemd files whose contents were edited. Source: deb-md5sums(5); rpm(8), "VERIFY OPTIONS".
edited_files() {
  for package in kubeadm kubelet; do
    dpkg-query --control-show "$package" md5sums | grep 'lib/systemd/' | (cd / && LC_ALL=C md5sum -c --quiet) |
      sed -n 's|^\(.*\): FAILED$|/\1|p'
    rpm -V --nodeps --noscripts "$package" | sed -n 's|^..5[^/]*\(/.*lib/systemd/.*\)|\1|p'
  done 2> /dev/null
}
# Source: systemd.unit(5): a file in /etc hides the one with the same name in /usr/lib.
for file in $(edited_files); do
  [ -e "/etc/systemd/${file#*/systemd/}" ] || { heading edited "$file"; sha256sum < "$file" | body; }
done
