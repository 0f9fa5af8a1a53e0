# kubectl as a parser of YAML and JSON, for files that contain secrets or are created while a script runs. All other
# files are parsed in Python. Source: kubectl-patch(1): with `--local`, it contacts no server, and accepts any `kind`.
#
# `patched_document FILE PATCH [FORMAT]` prints a file with a JSON merge patch applied.
# `document_fields FILE TEMPLATE` prints what a JSONPath template selects. A missing field is empty.
patched_document() { kubectl patch --local --kubeconfig=/dev/null -f - --type=merge -p "$2" -o "${3:-yaml}" < "$1"; }
document_fields() { patched_document "$1" '{}' "jsonpath=$2"; }
