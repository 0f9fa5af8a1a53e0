# The images of a node. The functions for a control plane node take KUBEADM and VERSION, and write into `$dir`.
# The caller sets `$dir` with `make_temp_dir`.
. ./cluster/facts/documents.sh
. ./cluster/facts/temp_dir.sh
. ./cluster/facts/layout.sh
. ./maintenance/kubeadm/packages/containerd.sh
# Print the images that kubeadm lists for that version.
wanted() {
  kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=20s -n kube-system get configmap kubeadm-config \
    -o 'jsonpath={.data.ClusterConfiguration}' > "$dir/now.yaml" || return
  new_registry=
  if leaves_former_registry "$1" "$2"; then new_registry=', "imageRepository": "registry.k8s.io"'; fi
  patched_document "$dir/now.yaml" "{\"kubernetesVersion\": \"$2\"$new_registry}" > "$dir/configuration.yaml" || return
  "$1" config images list --config "$dir/configuration.yaml"
}
# Succeed if the upgrade to that version replaces k8s.gcr.io in the configuration `$dir/now.yaml`.
# Source: kubeadm, `MutateImageRepository`. 1.25 has it, and so do the late patches of older versions, whose default is
# the new registry. 1.26 no longer has it. With the former registry, 1.25 lists a CoreDNS that does not exist
# (kubernetes#112131).
leaves_former_registry() {
  case "$(document_fields "$dir/now.yaml" '{.imageRepository} {.kubernetesVersion}') $2" in
    "k8s.gcr.io "*" v1.2"[0-4].*) "$1" config images list --kubernetes-version "$2" 2> /dev/null | grep -q '^registry\.k8s\.io/' ;;
    "k8s.gcr.io "*" v1.25."* | "k8s.gcr.io v1.2"[0-4].*) true ;;
    *) false ;;
  esac
}
# Filter kubeadm's pause image out of a list if containerd starts pods with another one.
# Source: kind, `pkg/build/nodeimage/buildcontext.go`: node images contain containerd's pause image, not kubeadm's.
without_unused_pause() {
  awk -v used="$(containerd_setting 'sandbox(_image)?')" 'used == "" || $0 == used || !/\/pause:/'
}
# Write the images that the host lacks to `$dir/missing`, and those of them that it cannot do without to `$dir/needed`.
# With a third argument, here and in `pull_images`, only the images whose names contain it count.
find_missing_images() {
  ctr --namespace k8s.io images ls -q > "$dir/present" && wanted "$1" "$2" > "$dir/wanted" || return
  grep -vxF -f "$dir/present" "$dir/wanted" > "$dir/missing"
  if [ -n "${3:-}" ]; then grep -F -e "$3" "$dir/missing" > "$dir/selected"; mv "$dir/selected" "$dir/missing"; fi
  without_unused_pause < "$dir/missing" > "$dir/needed"
}
# Pull the missing images.
pull_images() {
  find_missing_images "$@" || return
  [ -s "$dir/needed" ] || return 0
  if command -v crictl > /dev/null; then
    while read -r image; do
      # Like kubeadm, try again after an error.
      for _ in 1 2 3; do
        if cri_pull "$image"; then continue 2; fi
      done
      if grep -qxF -e "$image" "$dir/needed"; then echo "cannot pull $image" >&2; return 1; fi
    done < "$dir/missing"
    return 0
  fi
  # Source: kubeadm, `PullControlPlaneImages` pulls every image, including those that the host has. `DetectCRISocket`:
  # with several runtimes on a host, it has to be told which one.
  { printf '\n---\napiVersion: %s\n' "$(document_fields "$dir/now.yaml" '{.apiVersion}')"
    printf 'kind: InitConfiguration\nnodeRegistration:\n  criSocket: %s\n' "$socket"
  } >> "$dir/configuration.yaml"
  "$1" config images pull --config "$dir/configuration.yaml" && return
  find_missing_images "$@" && [ ! -s "$dir/needed" ]
}
# `pull_kube_proxy VERSION` pulls that version of the kube-proxy that a worker runs. Its DaemonSet replaces the pods one
# by one, and each node would be without kube-proxy during its download. A failure is only reported, because the pod
# may have a pull secret.
pull_kube_proxy() {
  image=$(ctr --namespace k8s.io containers ls 2> /dev/null | grep -o '[^ ]*/kube-proxy:v' | sed 1q)
  [ -n "$image" ] || return 0
  image=${image%:v}:$1
  if ctr --namespace k8s.io images ls -q | grep -qxF -e "$image"; then return 0; fi
  if command -v crictl > /dev/null; then
    cri_pull "$image" 120
  elif ctr_pulls_like_containerd; then
    hosts=$(containerd_setting config_path)
    ctr_images pull ${hosts:+"--hosts-dir=${hosts%%:*}"} "$image" > /dev/null
  fi
  return 0
}
# ctr downloads by itself. It can read containerd's directory of registries, but not its inline settings or its proxy.
ctr_pulls_like_containerd() {
  environment=/proc/$(systemctl show containerd --property=MainPID --value)/environ
  ! { containerd_dump; tr '\0' '\n' < "$environment"; } 2> /dev/null |
    grep -qiE 'registry\.(mirrors|configs|auths)\.|^https_proxy=.'
}
