# Create the staging directory of a CA replacement if it is missing, and record there that a phase has begun.
# $1 the phase that begins. Each input line is `NAME BASE64`, a file to stage. There is no input if the stage exists.
# Parameters: phase
. ./commands/certificates/paths.sh
set -eu; umask 077
# paths.sh sets `stage` to the staging directory.
if [ ! -d "$stage" ]; then
  rm -rf "$stage.part"; mkdir "$stage.part"
  while read -r name content; do printf '%s' "$content" | base64 -d > "$stage.part/$name"; done
  sync -d "$stage.part"/* "$stage.part"
  mv "$stage.part" "$stage"
fi
[ -e "$stage/began-$1" ] || : > "$stage/began-$1"
sync -d "$stage" "${stage%/*}"
