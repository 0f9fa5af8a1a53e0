# $1 the plan. Each line of the input is `MODE PATH BASE64`, or `remove PATH`. All new files are written before the first
# one replaces its old file, which is backed up. Owners, modes and symbolic links are preserved.
# The kubelet ignores manifests whose names begin with a dot. printf is built in, so no key is in an argument list.
# Parameters: plan
. ./commands/certificates/places.sh
set -eu; umask 077
take_turn
old=$(kept "$1") files=
new_of() { echo "${1%/*}/.${1##*/}.orchestrator"; }
while read -r mode path content; do
  path=$(readlink -f "$path"); new=$(new_of "$path"); files="$files $path"
  if [ -e "$path" ] && [ ! -e "$old$path" ]; then
    mkdir -p "$old${path%/*}"; cp -p "$path" "$old$path.part"; mv "$old$path.part" "$old$path"
  fi
  rm -f "$new"
  [ "$mode" != remove ] || continue
  printf '%s' "$content" | base64 -d > "$new"
  if [ -e "$path" ]; then chown --reference="$path" "$new"; chmod --reference="$path" "$new"; else chmod "$mode" "$new"; fi
  sync -d "$new"
done
: > "$pending"
for path in $files; do
  new=$(new_of "$path")
  if [ -e "$new" ]; then mv "$new" "$path"; else rm -f "$path"; fi
  sync -d "${path%/*}"
done
