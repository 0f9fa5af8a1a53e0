# Like apt/prefetch.sh. The packages go to dnf's own cache, where the installation finds them without a network.
# Source: libdnf, `Repo::Impl::getHash`: the cache of a repository is named after its id and its URL. dnf.conf(5): without
# `keepcache`, the next installation deletes all that was downloaded before, so that of kubeadm would delete the kubelet.
# `$dir` is a temporary directory. `despite_others` runs dnf without holds, and only needs the Kubernetes repositories
# to be reachable.
# Parameters: minor version images packages...
. ./maintenance/kubeadm/packages/dnf/sandbox.sh
. ./maintenance/kubeadm/packages/images.sh
set -u
make_sandbox "$1"
version=$2 images=$3; shift 3
umask 022; set -f
despite_others -y -q --setopt=reposdir="$dir/all" --setopt=keepcache=1 --refresh \
  install --downloadonly $(rpm_names "$@") > "$dir/output" 2>&1 || { without_credentials < "$dir/output" >&2; exit 1; }
set +f
if [ "$images" = no ]; then pull_kube_proxy "$version"; exit; fi
file=$(find "$(dnf_cache)/" -name "kubeadm-$(echo "${version#v}" | tr - '~')-*.rpm" | sort -V | tail -n 1)
# dnf downloads no kubeadm if that version is already installed.
if [ -z "$file" ]; then pull_images kubeadm "$version"; exit; fi
check_signature "$file" >&2 && extract "$file" && pull_images "$dir/new/usr/bin/kubeadm" "$version"
