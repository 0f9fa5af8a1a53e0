# The files that make etcd's service join begin with `$join`. systemd reads drop-ins in the order of their names.
# `.members` is written last and removed last.
. ./maintenance/kubeadm/components/static_pod_units.sh
find_join_files() { join=$(drop_ins etcd)/zz-orchestrator-join; }
