# `manifests` has NAME SHA256 PATH for each manifest that was moved out of the kubelet's directory by hand.
# They join the manifests that this run moves aside, so the run starts these components again like the others. The
# plan's checksum is compared with a copy that nobody else can change.
# Variables:
#   pods           the kubelet's manifest directory
#   aside          where the plan keeps manifests that must not run
# The sourced functions also read the variables that are set below. `units` has NAME=UNIT for each service.
# Parameters: plan data target units manifests...
. ./maintenance/kubeadm/components/etcd_data.sh
set -eu; umask 077
plan=$1 units=$4
shift 4
aside=$(aside_path "$plan")
# shellcheck disable=SC2174  # the parent directory exists
mkdir -p -m 700 "$aside"
while [ "$#" -gt 0 ]; do
  name=$1 sha256=$2 path=$3; shift 3
  if [ -f "$pods/$name.yaml" ] || [ -f "$aside/$name.yaml" ]; then continue; fi
  cp -- "$path" "$aside/.$name.part"
  if [ "$(sha256sum < "$aside/.$name.part" | cut -d ' ' -f 1)" != "$sha256" ]; then
    rm -f -- "$aside/.$name.part"
    echo "$path has changed since the restore was planned" >&2; exit 7
  fi
  sync -d -- "$aside/.$name.part"; mv -- "$aside/.$name.part" "$aside/$name.yaml"
  sync -d -- "$aside" /etc/kubernetes; rm -f -- "$path"
done
