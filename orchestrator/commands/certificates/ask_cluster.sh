# `kube …` is kubectl for the host's own API server. `rows TEMPLATE …` prints a line for each object of a list.
# Steps query from a control plane node, because the user's own credentials may have expired, or change during the run.
. ./cluster/facts/frame.sh
. ./cluster/facts/own_api.sh
. ./commands/certificates/paths.sh
kube() { own_api --request-timeout=20s "$@"; }
rows() { template=$1; shift; kube get "$@" -o go-template="{{range .items}}$template{{\"\\n\"}}{{end}}"; }
# `section NAME COMMAND…` prints a section with the command's output. If the command fails, the last section is `broken`.
section() {
  title=$1; shift
  if output=$("$@" 2>&1); then heading "$title"; else heading broken; echo "$output" | tail -n 1 | body; exit 0; fi
  # Leave out kubectl's warnings and log lines.
  [ -z "$output" ] || echo "$output" | grep -v -E '^(Warning: |[EW][0-9]{4} )' | body
}
