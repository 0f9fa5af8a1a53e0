# $1 what stops the processes of static pods: `kubelet`, or `hand`; $2 … names of components
# An API server takes half a minute to stop, because it waits for watches; its etcd is about to be replaced. An etcd
# leader waits seven seconds for another member to take over, and here all members stop at once. Its log is on
# disk before it responds, so it is safe to kill. Seen: 7.1 s of the 18 s without an API.
# Source: etcd 3.6, `TryTransferLeadershipOnShutdown`: five seconds and two election timeouts.
# If etcd is a static pod here, the kubelet is started again when etcd has stopped, too, which is the next step.
. ./maintenance/components/etcd_data.sh
# Parameters: who names...
who=$1; shift
if static_among "$@"; then
  # shellcheck disable=SC2174  # the parent directory exists
  mkdir -p -m 700 "$aside"
  [ "$who" = kubelet ] || halt
fi
for name in "$@"; do
  if ! static_among "$name"; then hold "$name"
  elif [ -f "$pods/$name.yaml" ]; then mv -- "$pods/$name.yaml" "$aside/$name.yaml"; fi
done
[ "$who" = kubelet ] || for name in "$@"; do end_by_hand TERM "$name"; done
n=0
for name in "$@"; do
  patience=8; [ "$name" != etcd ] || patience=6
  while alive "$name" || { ! static_among "$name" && ! at_rest "$name"; }; do
    n=$((n + 1)); [ "$n" -lt 240 ] || { echo "$name did not stop" >&2; exit 6; }
    if [ "$n" -lt "$patience" ]; then :
    elif static_among "$name"; then end_by_hand KILL "$name"
    else systemctl kill --signal=KILL -- "$(unit_of "$name")" 2> /dev/null || true; fi
    sleep 0.5
  done
done
case " $* " in *" etcd "*) ;; *) [ ! -f "$pods/etcd.yaml" ] || trap - EXIT ;; esac
