# `find_restore_tool IMAGE DIRECTORY…` sets `restore_tool` to a binary that has `snapshot restore`, or to "".
# IMAGE is the etcd image that will run on the restored data, or "" for a service. The directories hold the binaries
# that came with that etcd. The caller runs `unmount_images` when it no longer needs the tool. The first match wins:
# 1. etcdutl or etcdctl in those directories;
# 2. etcdutl or etcdctl on the host, of the image's minor version;
# 3. the tool of another image on the node, with the same repository and minor version. Other repositories do not
#    count: anyone who can start a pod can put an image on the node, and the tool runs as root.
# Source: etcd 3.5 moved `snapshot restore` to etcdutl, and 3.6 removed it from etcdctl. Kubernetes' images
# up to 3.5.21-0, and 3.6.4-0, lack etcdutl (etcd-io/etcd#13764).
# Source: Kubernetes, "Restoring an etcd cluster": restore with the same major and minor version.
. ./maintenance/etcd/mount_image.sh
restore_tool=''
restore_help_has() { "$1" snapshot restore --help 2>&1 | grep -q -e "$2"; }
bundled_restore_tool() (
  for directory; do
    if [ -x "$directory/etcdutl" ]; then echo "$directory/etcdutl"; exit; fi
    if restore_help_has "$directory/etcdctl" --data-dir; then echo "$directory/etcdctl"; exit; fi
  done
)
# $1 the minor version, such as 3.6; "" accepts any
host_restore_tool() (
  for directory in /usr/local/bin /usr/bin /opt/bin; do
    candidate=$(bundled_restore_tool "$directory")
    [ -n "$candidate" ] || continue
    if [ -n "$1" ]; then
      "$candidate" version 2> /dev/null | grep -q -F "${candidate##*/} version: $1." || continue
    fi
    echo "$candidate"; exit
  done
)
. ./maintenance/etcd/clean_environment.sh
find_restore_tool() {
  clear_etcd_variables  # with ETCDCTL_API=2, etcdctl has no `snapshot`
  etcd_image=${1%@*}; shift
  etcd_minor=$(echo "$etcd_image" | sed -n 's/.*:v\{0,1\}\([0-9]*\.[0-9]*\)\.[^/]*$/\1/p')
  restore_tool=$(bundled_restore_tool "$@")
  [ -n "$restore_tool" ] || restore_tool=$(host_restore_tool "$etcd_minor")
  if [ -n "$restore_tool" ] || [ -z "$etcd_minor" ]; then return 0; fi
  for other_image in $(ctr --namespace k8s.io images ls -q 2> /dev/null | sort -r -V); do
    case $other_image in "${etcd_image%:*}:$etcd_minor."* | "${etcd_image%:*}:v$etcd_minor."*) ;; *) continue ;; esac
    mount_image "$other_image"
    [ -z "$mount" ] || restore_tool=$(bundled_restore_tool "$mount/usr/local/bin")
    [ -z "$restore_tool" ] || return 0
  done
}
# `find_restore_tool_of IMAGE` does the same for an etcd that is not running on this host yet.
find_restore_tool_of() { mount_image "$1"; find_restore_tool "$1" ${mount:+"$mount/usr/local/bin"}; }
require_restore_tool() { [ -n "$restore_tool" ] || { echo "no etcdutl was found for this etcd" >&2; exit 5; }; }
