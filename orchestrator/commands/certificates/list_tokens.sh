# The Secrets with a service account token: whether the token is present, and which key signed it.
# Runs after: cluster/facts/with_own_api.sh
. ./commands/certificates/ask_cluster.sh
set -u
section tokens rows '{{.metadata.namespace}}/{{.metadata.name}} {{if .data}}{{if .data.token}}filled{{end}}{{end}}
  {{- range $name, $value := .metadata.annotations}}{{if eq $name "kube-orchestrator.io/signing-key"}} {{$value}}{{end}}
  {{- end}}' secrets -A --field-selector type=kubernetes.io/service-account-token
