# The users and groups that roles are bound to. Kubernetes has no list of the certificates that it has signed.
. ./commands/certificates/ask_cluster.sh
section people rows '{{range .subjects}}{{if ne .kind "ServiceAccount"}}{{.kind}} {{.name}}{{"\n"}}{{end}}{{end}}' \
  clusterrolebindings,rolebindings -A
