# `data_of MANIFEST` prints the data directory on the host of a static pod of etcd; nothing if the manifest has none.
# Source: kubeadm's `etcd.yaml`: the hostPath of the volume `etcd-data`, with the path before the name. Probes and
# mounts also have paths and this name, but come before the volumes.
data_of() {
  awk '{ sub(/^ *(- )?/, "") } $1 == "path:" { path = $2 } $0 == "name: etcd-data" { at = path } END { print at }' "$1"
}
