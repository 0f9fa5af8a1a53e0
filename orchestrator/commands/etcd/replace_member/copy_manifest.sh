. ./maintenance/components/etcd_data.sh
[ -e "$aside/etcd.before" ] || cp -p -- "$aside/etcd.yaml" "$aside/etcd.before"
sync -d -- "$aside/etcd.before" "$aside"
