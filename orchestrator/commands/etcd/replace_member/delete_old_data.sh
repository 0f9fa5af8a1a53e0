. ./maintenance/components/etcd_data.sh
rm -rf -- "$before" "$before".[0-9]*; rm -f -- "$aside/etcd.before"
rmdir -- "$aside" 2> /dev/null || true
