# A volume that is still mounted when its storage system stops loses unwritten data, and the host hangs during
# shutdown. After a start, the kubelet mounts the volumes again, as after a boot.
# Source: rook/rook, issues 2517 and 5351; ceph/ceph-csi, issue 1650.
. ./commands/cluster/runtime.sh
volume_mounts | while read -r path; do
  sync -f -- "$path"
  umount -- "$path" || umount --lazy -- "$path"
done
