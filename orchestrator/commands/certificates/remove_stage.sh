# Remove the temporary files of a CA replacement. The directory is renamed first, so it is never seen half deleted.
# From paths.sh: `stage` is the directory with the old and the new CAs, and `pki` is the certificate directory.
. ./commands/certificates/paths.sh
set -eu
rm -f "$pki/ca-signer.crt"
[ ! -d "$stage" ] || { rm -rf "$stage.part"; mv "$stage" "$stage.part"; }
rm -rf "$stage.part"
