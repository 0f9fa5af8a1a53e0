# Runs after: cluster/facts/with_own_api.sh
. ./commands/certificates/published.sh
set -u
section unpublished unpublished
