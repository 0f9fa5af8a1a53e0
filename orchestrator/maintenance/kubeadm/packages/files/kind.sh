# `update_kind_configuration KUBEADM VERSION` keeps kind's configuration readable for the stored kubeadm of that version.
# It runs before the switch. A failure is only a warning, because the cluster itself does not use the file.
# Source: kind 0.33, `fix_certificate` in the node's entrypoint: if a container starts with a new address, it deletes the
# API server's certificate, and runs kubeadm on this file. If that fails, the container exits.
# Source: kubeadm 1.34 rejects a `kubernetesVersion` that is two minor versions older, and 1.37 rejects v1beta3, which
# kind writes for images before 1.36. Only a kubeadm that still reads a format can migrate it.
. ./cluster/facts/files/paths.sh
update_kind_configuration() (
  file=/kind/kubeadm.conf new_kubeadm=$(stored_binary_path "$1" "$2")
  [ -f "$file" ] && [ -f "$new_kubeadm" ] || exit 0
  migrated_by() { "$1" config migrate --old-config "$file.new" 2> /dev/null; }
  update() {
    # The file has several documents, and a patch with kubectl would add the field to each of them.
    cp -p -- "$file" "$file.new" && sed -i "s/^kubernetesVersion:.*/kubernetesVersion: $2/" "$file.new" || return
    if ! migrated_by "$new_kubeadm" > /dev/null; then
      # The migration drops the documents for the kubelet and kube-proxy, so the original is kept.
      text=$(migrated_by "$1") && cp -p -- "$file" "$file.before-$2" && printf '%s\n' "$text" > "$file.new" || return
    fi
    sync -d -- "$file.new" && mv -f -- "$file.new" "$file"
  }
  update "$@" || echo "warning: kubeadm $2 may be unable to read $file, which kind needs if the node's address changes" >&2
  rm -f -- "$file.new"
)
