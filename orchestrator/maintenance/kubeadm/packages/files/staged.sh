# $1 … binaries, each as VERSION:PATH, or as VERSION:NAME if the host knows its path
# For each, print the path, checksum and reported version of its staged copy. Then list the host's images.
. ./cluster/facts/frame.sh
. ./cluster/facts/files/paths.sh
set -u
for program; do
  path=${program#*:}
  case $path in /*) ;; *) path=$(binary_path_of "$path") ;; esac
  kept=$(stored_binary_path "$path" "${program%%:*}")
  heading staged "$program"
  { echo "$kept"; sha256sum < "$kept" | cut -d ' ' -f 1; version_of "$kept"; } 2> /dev/null | body
done
ask images ctr --namespace k8s.io images ls -q
