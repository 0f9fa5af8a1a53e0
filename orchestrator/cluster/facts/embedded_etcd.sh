# `has_embedded_etcd` succeeds on a k3s or RKE2 server with an etcd member, and sets `embedded` to its config file.
. ./cluster/facts/node_programs.sh
has_embedded_etcd() { find_rancher && embedded=$rancher_data/server/db/etcd/config && [ -f "$embedded" ]; }
