# Make containerd start pods with another pause image, and tell the kubelet, which reads its flags at its next start.
# This changes nothing, and succeeds, if the image cannot be pulled or containerd would not use the setting.
# Parameters: image
. ./maintenance/kubeadm/packages/containerd.sh
set -u
image=$1 flags=/var/lib/kubelet/kubeadm-flags.env
mkdir -p "${containerd_config%/*}" && file=$(readlink -f "$containerd_config") || exit
new=$file.orchestrator-new original=$file.before-pause-image
has_image() { ctr --namespace k8s.io images ls -q | grep -q -x -F "$image"; }
pull() {
  if command -v crictl > /dev/null; then
    cri_pull "$image" 120
  else
    timeout 120 ctr --namespace k8s.io images pull "$image" > /dev/null
  fi
}
# Print the file with the new image. Source: containerd, `docs/cri/config.md`: a file without `version` has version 1.
with_image() {
  if grep -q -E '^[[:space:]]*sandbox(_image)?[[:space:]]*=' "$file"; then
    sed -E "s#^([[:space:]]*sandbox(_image)?[[:space:]]*=[[:space:]]*)['\"][^'\"]*['\"]#\1\"$image\"#" "$file"
    return
  fi
  case $(sed -n 's/^ *version *= *\([0-9]*\).*/\1/p' "$file") in
    "" | 1) table=plugins.cri key=sandbox_image ;;
    2) table='plugins."io.containerd.grpc.v1.cri"' key=sandbox_image ;;
    *) table='plugins."io.containerd.cri.v1.images".pinned_images' key=sandbox ;;
  esac
  awk -v table="[$table]" -v setting="  $key = \"$image\"" '
    { print; line = $0; sub(/#.*/, "", line); gsub(/[ \t\r]/, "", line); gsub(/\047/, "\"", line) }
    line == table { print setting; found = 1 }
    END { if (!found) print "\n" table "\n" setting }' "$file"
}
# `replace FILE COMMAND…` replaces a file with the output of a command, and keeps its owner and mode.
replace() {
  target=$1; shift
  cp -p -- "$target" "$target.orchestrator-new" && "$@" > "$target.orchestrator-new" &&
    sync -d "$target.orchestrator-new" && mv -- "$target.orchestrator-new" "$target"
}

cri_works || restart_containerd || exit
has_image || pull || pull || exit 0
# From 1.29 on, the kubelet ignores its flag, and only spares the images that the runtime has pinned.
# Source: kubernetes#118544; containerd#7944, and #9732 for images that were imported.
ctr --namespace k8s.io images label "$image" io.cri-containerd.pinned=pinned > /dev/null
if [ "$(containerd_setting 'sandbox(_image)?')" != "$image" ]; then
  [ -e "$file" ] || echo 'version = 2' > "$file" || exit
  cp -p -- "$file" "$new" && with_image > "$new" || exit
  # An imported file may override the setting.
  effective=$(containerd_config=$new; containerd_setting 'sandbox(_image)?')
  if [ "$effective" != "$image" ]; then rm -- "$new"; exit 0; fi
  cp -p -- "$file" "$original" && sync -d "$original" "$new" && mv -- "$new" "$file" || exit
fi
if ! restart_containerd; then
  [ -e "$original" ] && replace "$file" cat "$original" && restart_containerd &&
    echo "containerd did not work with the new pause image, so $file was restored" >&2
  exit 1
fi
[ ! -e "$flags" ] || replace "$flags" sed "s#\(--pod-infra-container-image=\)[^ \"]*#\1$image#" "$flags"
