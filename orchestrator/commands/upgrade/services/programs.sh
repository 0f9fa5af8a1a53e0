# Print what would prevent replacing these binaries, and which other versions are stored next to them.
# $1 … the paths of binaries, or names to look for on PATH
. ./cluster/facts/frame.sh
. ./cluster/facts/files/paths.sh
set -u
for name; do
  path=$(command -v "$name") || continue
  heading program "$name"
  {
    echo "path=$path"
    echo "version=$(version_of "$path")"
    [ -w "${path%/*}" ] || echo "readonly=yes"
    echo "free=$(df -P -k "${path%/*}" | awk 'END { print $4 }')"
    echo "size=$(wc -c < "$path")"
    # The package that owns the file, according to dpkg or rpm. rpm's "is not owned by any package" has spaces.
    echo "package=$({ dpkg-query -S "$path" | sed 's/: .*//' | grep . || rpm -qf --qf '%{NAME}' "$path" | grep -v ' '; } 2> /dev/null | sed 1q)"
    # The stored versions are at .orchestrator/VERSION/NAME, in the binary's directory.
    for file in "$(stored_binary_path "$path" '*' | sed 's#/\*/.*##')"/*/"${path##*/}"; do
      if [ -f "$file" ]; then file=${file%/*}; echo "kept=${file##*/}"; fi
    done
    # The active units that start this binary, without their aliases.
    grep -l -s -E "^ExecStart *= *[-+!@]*$path([[:space:]\\\\]|\$)" /etc/systemd/system/*.service | while read -r file; do
      if [ ! -L "$file" ] && systemctl is-active -q "${file##*/}"; then echo "unit=${file##*/}"; fi
    done
  } | body
done
