# `binary_path_of NAME` prints the path of a binary: the one in the kubelet's unit, or the first on PATH. A missing binary
# goes next to the kubelet.
# `stored_binary_path PATH VERSION` prints where that version of the binary is stored: on the same file system, for an atomic rename.
. ./cluster/facts/layout.sh
binary_path_of() (
  started=$(systemctl show kubelet --property=ExecStart --value 2> /dev/null | sed -n 's#^{ path=\(/[^ ]*/kubelet\) .*#\1#p')
  kubelet=${started:-$(command -v kubelet || echo /usr/local/bin/kubelet)}
  if [ "$1" = kubelet ]; then echo "$kubelet"; else command -v "$1" || echo "${kubelet%/*}/$1"; fi
)
stored_binary_path() { echo "${1%/*}/.orchestrator/$2/${1##*/}"; }
# `version_of FILE` prints the version of a Kubernetes or etcd binary, such as v1.37.2.
version_of() {
  case ${1##*/} in
    kubeadm) "$1" version -o short ;;
    kubectl) "$1" version --client ;;
    etcdctl | etcdutl) "$1" version ;;
    *) "$1" --version ;;
  esac 2> /dev/null | sed -n -E '1s/^[^0-9]*([0-9]+\.[0-9]+\.[0-9]+(-(alpha|beta|rc)\.[0-9]+)?).*/v\1/p'
}
