# $1 the plan. Each line of the input is `MODE PATH BASE64`, or `remove PATH`. All new files are written before the first
# one replaces its old file, which is backed up. Owners, modes and symbolic links are preserved.
# printf is built in, so no key is in an argument list.
# Parameters: plan
. ./commands/certificates/paths.sh
. ./maintenance/kubeadm/components/temporary_path.sh
set -eu; umask 077
lock_certificates
backup=$(backup_directory "$1") files=
while read -r mode path content; do
  path=$(readlink -f "$path"); new=$(temporary_path "$path"); files="$files $path"
  if [ -e "$path" ] && [ ! -e "$backup$path" ]; then
    mkdir -p "$backup${path%/*}"; cp -p "$path" "$backup$path.part"; mv "$backup$path.part" "$backup$path"
  fi
  rm -f "$new"
  [ "$mode" != remove ] || continue
  printf '%s' "$content" | base64 -d > "$new"
  if [ -e "$path" ]; then chown --reference="$path" "$new"; chmod --reference="$path" "$new"; else chmod "$mode" "$new"; fi
  sync -d "$new"
done
# This marker file (see paths.sh) exists until the components have restarted.
: > "$pending"
for path in $files; do
  new=$(temporary_path "$path")
  if [ -e "$new" ]; then mv "$new" "$path"; else rm -f "$path"; fi
  sync -d "${path%/*}"
done
