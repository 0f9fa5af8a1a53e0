# Installs what lab/like/ubuntu.py has unpacked in $1.
DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "$1"/packages/*.deb < /dev/null

# Source: Ubuntu 24.04's release notes: needrestart restarts services without asking.
echo "\$nrconf{restart} = 'a';" > /etc/needrestart/conf.d/ubuntu.conf
echo 'Unattended-Upgrade::Origins-Pattern {"label=Debian-Security";};' > /etc/apt/apt.conf.d/51lab

# Source: Canonical, April 2026: sudo-rs and Rust coreutils are Ubuntu 26.04's defaults, except for cp, mv and rm.
install -m 4755 "$1/usr/lib/cargo/bin/sudo" /usr/bin/sudo
printf '%s\n' 'Defaults env_reset, use_pty' 'Defaults secure_path="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"' \
  'root ALL=(ALL:ALL) ALL' '@includedir /etc/sudoers.d' > /etc/sudoers
for path in $(dpkg-query --listfiles coreutils | grep 'bin/' | grep -vE '/(cp|mv|rm)$'); do
  [ ! -e "$1/usr/lib/cargo/bin/coreutils/${path##*/}" ] || cp --symbolic-link --remove-destination "$1/usr/bin/coreutils" "$path"
done
