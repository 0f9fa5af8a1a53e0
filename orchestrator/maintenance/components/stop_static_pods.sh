# Stop the components in `names`. `who` stops the processes of static pods: `kubelet`, or `hand`.
# etcd's data is about to be replaced, so the components get only a short grace period.
# If etcd is a static pod here, the kubelet is started again when etcd has stopped, too, which is the next step.
# Parameters: plan data target units who names...
. ./maintenance/components/etcd_data.sh
. ./maintenance/components/stop.sh
set -eu; umask 077
plan=$1 units=$4 who=$5
shift 5
aside=$(aside_path "$plan")
if static_among "$@"; then
  # shellcheck disable=SC2174  # the parent directory exists
  mkdir -p -m 700 "$aside"
  [ "$who" = kubelet ] || stop_kubelet
fi
stopping_pods='' stopping_units=''
for name in "$@"; do
  if static_among "$name"; then
    stopping_pods="$stopping_pods $name"
    [ ! -f "$pods/$name.yaml" ] || mv -- "$pods/$name.yaml" "$aside/$name.yaml"
  else
    stopping_units="$stopping_units $(unit_of "$name")"
    hold "$name"
  fi
done
[ "$who" = kubelet ] || terminate pod "$stopping_pods"
await_stop pod "$stopping_pods" "$short_grace_s"
await_stop unit "$stopping_units" "$short_grace_s"
case " $* " in *" etcd "*) ;; *) [ ! -f "$pods/etcd.yaml" ] || trap - EXIT ;; esac
