# The running pods, and the controllers that can replace theirs. `pods.py` reads the lines.
# Runs after: cluster/facts/with_own_api.sh
. ./commands/certificates/ask_cluster.sh
set -u
owner='{{range .metadata.ownerReferences}}{{if .controller}}{{.kind}}/{{.name}}{{end}}{{end}}'
# NAMESPACE|NAME|OWNER|CREATED|the start time of each container|`secret:NAME` or `token` for each such volume
section pods rows "{{.metadata.namespace}}|{{.metadata.name}}|$owner|{{.metadata.creationTimestamp}}|"'
  {{- range .status.containerStatuses}}{{with .state.running}}{{.startedAt}} {{end}}{{end}}|
  {{- range .spec.volumes}}{{with .secret}}secret:{{.secretName}} {{end}}{{with .projected}}{{range .sources}}
  {{- if .serviceAccountToken}}token {{end}}{{end}}{{end}}{{end}}' pods -A --field-selector status.phase=Running
section replicasets rows "{{.metadata.namespace}}|{{.metadata.name}}|$owner" replicasets -A
# NAMESPACE|KIND/NAME|`held` if a rollout would not replace all pods
section controllers rows '{{.metadata.namespace}}|{{.kind}}/{{.metadata.name}}|{{if .spec.paused}}held{{end}}
  {{- with .spec.updateStrategy}}{{if eq .type "OnDelete"}}held{{end}}{{with .rollingUpdate}}{{if .partition}}held{{end}}
  {{- end}}{{end}}' deployments,statefulsets,daemonsets -A
heading clock "$(date -u +%FT%TZ)"
