# The users and groups that roles are bound to. Kubernetes has no list of the certificates that it has signed.
# Runs after: cluster/facts/with_own_api.sh
. ./commands/certificates/ask_cluster.sh
set -u
section people rows '{{range .subjects}}{{if ne .kind "ServiceAccount"}}{{.kind}} {{.name}}{{"\n"}}{{end}}{{end}}' \
  clusterrolebindings,rolebindings -A
