# $1 the phase that begins. Each line of the input is `NAME BASE64`, a file of the stage; none if the stage exists.
set -eu; umask 077
. ./certificates/places.sh
if [ ! -d "$stage" ]; then
  rm -rf "$stage.part"; mkdir "$stage.part"
  while read -r name content; do printf '%s' "$content" | base64 -d > "$stage.part/$name"; done
  sync -d "$stage.part"/* "$stage.part"
  mv "$stage.part" "$stage"
fi
[ -e "$stage/began-$1" ] || : > "$stage/began-$1"
sync -d "$stage" "${stage%/*}"
