# $1 a keyring, or a source file with keys. The new keys come on standard input, and replace the old ones.
# The file is replaced atomically, and keeps its owner and mode. The old one is kept as `.bak`, which apt ignores.
# Source: sources.list(5): the lines of a key in a stanza are indented, and an empty one is a dot.
# Parameters: path
. ./maintenance/kubeadm/packages/apt/keys.sh
set -u
find_apt_sources
real=$(readlink -f -- "$1") || exit
new=${real%/*}/.${real##*/}.new
cp -p -- "$real" "$new" || exit
case $1 in
  *.sources)
    # Collect each embedded key block. Replace it if it is one of the Kubernetes repository's, and keep all others.
    OLD=$(keys_in "$1") NEW=$(sed -e 's/^$/./' -e '2,$s/^/ /') awk '
      match($0, /-----BEGIN PGP PUBLIC KEY/) { front = substr($0, 1, RSTART - 1); block = $0; next }
      block == "" { print; next }
      { block = block "\n" $0 }
      /-----END PGP PUBLIC KEY/ { print (index(ENVIRON["OLD"], block) ? front ENVIRON["NEW"] : block); block = "" }
    ' "$real" ;;
  *) cat ;;
esac > "$new" && sync -d -- "$new" && cp -p -- "$real" "$1.bak" && mv -- "$new" "$real" && exit
rm -f -- "$new"; exit 1
