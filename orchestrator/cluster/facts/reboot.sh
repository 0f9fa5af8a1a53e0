. ./cluster/facts/reboot_required.sh
set -u
describe_reboot
