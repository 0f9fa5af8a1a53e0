# `has_embedded_etcd` succeeds on a k3s or RKE2 server with an etcd member, and sets `embedded` to its config file.
. ./cluster/facts/node_programs.sh
# `find_rancher` succeeds on k3s and RKE2, and sets `rancher_data` to their data directory.
has_embedded_etcd() { find_rancher && embedded=$rancher_data/server/db/etcd/config && [ -f "$embedded" ]; }
