# Describe unpackaged binaries in the same format as dpkg's packages. A `spare` is a version that is stored next to one.
. ./cluster/facts/frame.sh
. ./cluster/facts/files/paths.sh
installed_by_files() {
  for name in kubeadm kubelet kubectl; do
    path=$(binary_path_of "$name") && version=$(version_of "$path")
    [ -n "$version" ] || continue
    heading installed; printf '%s\t%s\tinstall ok installed\n' "$name" "${version#v}" | body
    [ -w "${path%/*}" ] || heading readonly "$path"
    for file in "${path%/*}"/.orchestrator/*/"$name"; do
      if [ -f "$file" ]; then file=${file%/*}; heading spare "$name" "${file##*/}"; fi
    done
  done
}
