. ./cluster/facts/patient.sh
# `update OPTION…` reads the package lists.
update() { retry_while_locked apt-get update -q -o APT::Get::List-Cleanup=0 "$@"; }
# Finishes what an interrupted dpkg left. A package that waits for another one is left to apt, which unpacks that first.
# Source: dpkg(1), `--force-confold`: without it, dpkg asks which configuration file to keep, regardless of debconf.
repair() {
  [ -z "$(dpkg --audit)" ] || retry_while_locked dpkg --force-confold --configure -a || echo "dpkg --configure -a exited with code $?"
}
