# $1 what stops the processes of static pods: `kubelet`, or `hand`; $2 … names of components
# etcd's data is about to be replaced, so the components get only a short grace period.
# If etcd is a static pod here, the kubelet is started again when etcd has stopped, too, which is the next step.
# Parameters: plan data target units who names...
. ./maintenance/components/etcd_data.sh
. ./maintenance/components/stop.sh
set -eu; umask 077
find_etcd_places "$@"; shift 4
who=$1; shift
if static_among "$@"; then
  # shellcheck disable=SC2174  # the parent directory exists
  mkdir -p -m 700 "$aside"
  [ "$who" = kubelet ] || stop_kubelet
fi
for name in "$@"; do
  if ! static_among "$name"; then hold "$name"
  elif [ -f "$pods/$name.yaml" ]; then mv -- "$pods/$name.yaml" "$aside/$name.yaml"; fi
done
[ "$who" = kubelet ] || for name in "$@"; do terminate pod "$name"; done
for name in "$@"; do
  if static_among "$name"; then await_stop pod "$name" "$short_grace_s"
  else await_stop unit "$(unit_of "$name")" "$short_grace_s"; fi
done
case " $* " in *" etcd "*) ;; *) [ ! -f "$pods/etcd.yaml" ] || trap - EXIT ;; esac
