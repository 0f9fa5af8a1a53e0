# Send one request to the host's own API server. $1 `GET`, or `POST` with the body as input; $2 the path with its query.
# A POST is only sent as a dry run.
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/frame.sh
. ./cluster/facts/own_api.sh
set -u
send() {
  case "$1 $2" in
    'GET '*) own_api --request-timeout=60s get --raw "$2" ;;
    'POST '*'?dryRun=All') own_api --request-timeout=20s create --raw "$2" -f - ;;
    *) echo "$1 $2 is not a dry run" >&2; return 1 ;;
  esac
}
if output=$(send "$@" 2>&1); then heading body; else heading failed; fi
# Leave out kubectl's warnings and log lines.
printf '%s\n' "$output" | grep -a -v -E '^(Warning: |[EW][0-9]{4} )' | body
