# Downloads what a node lacks to boot by itself, with an older kernel, to /run/out/installed, and the current kernel to
# /run/out/offered. Runs in the file system of a node; $1 is the address of Debian's archive, $2 the suite.
export APT_CONFIG=/tmp/apt.conf
mkdir -p /tmp/lists/partial /tmp/archives/partial /run/out/installed /run/out/offered
echo "deb $1 $2 main" > /tmp/sources.list
echo 'Dir::Etc::sourcelist /tmp/sources.list; Dir::State::lists /tmp/lists; Dir::Cache /tmp; APT::Sandbox::User root;' \
  > $APT_CONFIG
apt-get update -q

meta=linux-image-cloud-amd64
current=$(apt-cache depends $meta | sed -n 's/^ *Depends: //p')
older=$(apt-cache pkgnames linux-image- | grep -xE 'linux-image-[0-9.]+-[0-9]+-cloud-amd64' | sort -V |
  sed "/^$current\$/,\$d" | tail -n 1)
[ "$older" ] || { echo "$1 has no kernel that is older than $current" >&2; exit 1; }

apt-get install -y -q --download-only --no-install-recommends "$older" initramfs-tools zstd grub2-common grub-pc-bin
mv /tmp/archives/*.deb /run/out/installed/
cd /run/out/offered || exit
apt-get download -q $meta "$current"

# Each kernel is a package with a name of its own, which comes with an update of the metapackage. The archive keeps
# only the current metapackage.
mkdir -p /tmp/meta/DEBIAN
cat > /tmp/meta/DEBIAN/control <<CONTROL
Package: $meta
Version: $(dpkg-deb --field /run/out/installed/"$older"_*.deb Version)
Depends: $older
$(dpkg-deb --field "$meta"_*.deb Architecture Maintainer Description)
CONTROL
dpkg-deb --build /tmp/meta /run/out/installed
