# When each kubelet, the controller manager and the scheduler last renewed their leases, and which nodes are Ready.
# Runs after: cluster/facts/with_own_api.sh
. ./commands/certificates/ask_cluster.sh
set -u
# `section NAME rows TEMPLATE ARGS…` prints a section with a line for each object of `kubectl get ARGS…`.
section kubelets rows '{{.metadata.name}} {{.spec.renewTime}}' leases -n kube-node-lease
section leaders rows '{{.metadata.name}} {{.spec.renewTime}}' leases -n kube-system
section ready rows '{{.metadata.name}}{{range .status.conditions}}{{if eq .type "Ready"}} {{.status}}{{end}}{{end}}' nodes
