. ./maintenance/system/activity.sh
set -u
describe_activity
