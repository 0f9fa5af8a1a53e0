# Let a temporary API server read some objects. $1 the path of the EncryptionConfiguration on this host.
# Standard input has a line `RESOURCE NAME [NAMESPACE]` for each object. Only errors are printed, and the first object
# that cannot be read stops the script. The server need not become ready: it does not if Secrets are unreadable.
# The file on disk counts, not the one that the running server loaded, because the next server reads it.
# From api_server.sh: `k` is kubectl for the temporary server, `server` is its PID, and `setting NAME` prints a flag of
# the host's own API server.
# Parameters: arguments...
# Runs after: maintenance/etcd/with_member.sh
# Runs after: maintenance/backups/drill/with_snapshot.sh
# Runs after: maintenance/backups/drill/with_etcd.sh
. ./maintenance/backups/drill/copy.sh
. ./maintenance/backups/drill/api_server.sh
set -u
cp -- "$1" encryption.yaml || exit 0
prepare_server
cat > input
etcd_prefix=$(setting etcd-prefix)
start_server ${etcd_prefix:+"--etcd-prefix=$etcd_prefix"}
deadline=$(($(date +%s) + 120))
# On a busy host, the server may exit before the last retry. The errors until then still count.
# Source: kube-apiserver 1.34 exits if its post-start hook cannot read the system PriorityClasses for 30 seconds.
give_up() {
  [ "$failures" -gt 0 ] || { heading failed server; exit 0; }
  heading unreadable "$resource" "$object"
  printf '%s\n' "$read_error" | body
  exit 0
}
while read -r resource object namespace; do
  failures=0
  until k --request-timeout=20s get ${namespace:+"--namespace=$namespace"} -o name -- "$resource" "$object" \
    > /dev/null 2> errors < /dev/null; do
    # These errors count as success: conversion comes after decryption, and an expired object has nothing to decrypt.
    ! grep -q -e 'conversion webhook' -e "(NotFound): .*\"$object\" not found" errors || break
    # A KMS plugin may need a moment after the server's start.
    if grep -q '^Error from server (InternalError)' errors; then
      failures=$((failures + 1)) read_error=$(tail -n 1 errors)
    fi
    if [ "$failures" -ge 8 ] || [ "$(date +%s)" -ge "$deadline" ] || ! kill -0 "$server" 2> /dev/null; then give_up; fi
    sleep 0.5
  done
done < input
heading end
