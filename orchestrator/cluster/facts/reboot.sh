# Report whether this host needs a reboot.
. ./cluster/facts/reboot_required.sh
set -u
describe_reboot
