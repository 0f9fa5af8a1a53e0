# Print the processes that are changing packages or blocking a shutdown.
. ./maintenance/nodes/updates/activity.sh
set -u
describe_activity
