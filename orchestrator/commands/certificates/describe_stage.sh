# Report the CA replacement that is in progress on this host, without its private keys.
. ./commands/certificates/stage.sh
set -u
describe_stage
