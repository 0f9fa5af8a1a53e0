# Takes the arguments of run_etcdctl.sh. `etcd status` reads the modification time of the marker file.
. ./cluster/facts/places.sh; . ./maintenance/etcd/run_etcdctl.sh
rc=$?; [ $rc != 0 ] || { mkdir -p -m 700 "$state" && touch "$state/etcd-defragmented"; }
exit $rc
