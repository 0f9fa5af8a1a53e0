. ./commands/certificates/places.sh
set -eu
rm -f "$pki/ca-signer.crt"
[ ! -d "$stage" ] || { rm -rf "$stage.part"; mv "$stage" "$stage.part"; }
rm -rf "$stage.part"
