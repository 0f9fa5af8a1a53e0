# Copy the files that an upgrade overwrites, and add those of the tar archive on standard input. Keep ten such copies.
# The keys of the CAs and of service accounts are left out, because no upgrade changes them.
# Parameters: directory pki
set -eu
directory=$1 pki=$2
umask 077
rm -rf -- "$directory.new"
mkdir -p -- "$directory.new/files"
tar -x -m -o -f - -C "$directory.new"
for file in /etc/kubernetes/*.conf /etc/kubernetes/manifests/*.yaml "$pki"/apiserver* "$pki"/front-proxy-client.* \
  "$pki"/etcd/server.* "$pki"/etcd/peer.* "$pki"/etcd/healthcheck-client.* /var/lib/kubelet/*.yaml \
  /var/lib/kubelet/kubeadm-flags.env /etc/default/kubelet /etc/sysconfig/kubelet \
  /usr/lib/systemd/system/kubelet.service /usr/lib/systemd/system/kubelet.service.d/* \
  /lib/systemd/system/kubelet.service; do
  [ -f "$file" ] || continue
  mkdir -p -- "$directory.new/files${file%/*}"
  cp -p -- "$file" "$directory.new/files$file"
done
rm -rf -- "$directory"
mv -- "$directory.new" "$directory"
sync -f -- "$directory"
cd -- "${directory%/*}"
# shellcheck disable=SC2012 # the names consist of a run's ID and a version
ls -t | sed 1,10d | while IFS= read -r old; do rm -rf -- "./$old"; done
