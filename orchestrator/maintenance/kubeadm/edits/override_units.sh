# Copy edited systemd files of packages to /etc, where they hide the packages' own, and no upgrade replaces them.
# Parameters: files...
set -eu
for file; do
  copy=/etc/systemd/${file#*/systemd/}
  mkdir -p -- "${copy%/*}"
  cp -p -- "$file" "$copy.new"
  sync -f -- "$copy.new"
  mv -- "$copy.new" "$copy"
done
systemctl daemon-reload
