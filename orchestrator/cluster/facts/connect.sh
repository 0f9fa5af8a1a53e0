# $@ ADDRESS PORT of each connection. All are tried at once, so each prints its section in one piece.
. ./cluster/facts/frame.sh
set -u
connect() {
  if said=$(LC_ALL=C timeout 3 bash -c ': < "/dev/tcp/$1/$2"' bash "$1" "$2" 2>&1); then
    said=
  else
    said=$(echo "$said" | sed -n '1s/^bash: connect: //p')
    said=${said:-no response in 3s}
  fi
  printf '@@connection %s %s\n %s\n' "$1" "$2" "$said"
}
if command -v bash > /dev/null; then
  while [ $# -ge 2 ]; do connect "$1" "$2" & shift 2; done
  wait
fi
