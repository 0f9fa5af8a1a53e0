. ./maintenance/host_updates/activity.sh
set -u
describe_activity
