# The Secrets with a service account token: whether the token is present, and which key signed it.
. ./commands/certificates/ask_cluster.sh
section tokens rows '{{.metadata.namespace}}/{{.metadata.name}} {{if .data}}{{if .data.token}}filled{{end}}{{end}}
  {{- range $name, $value := .metadata.annotations}}{{if eq $name "kube-orchestrator.io/signing-key"}} {{$value}}{{end}}
  {{- end}}' secrets -A --field-selector type=kubernetes.io/service-account-token
