# $1 minor version, $2 version, $3 fetch a control plane's images: yes or no, $4 … packages with versions
# Download packages to where apt looks for them, and images to the container runtime. Nothing is installed: kubeadm of the
# new version is unpacked into a temporary directory, to list its images. Workers only need kube-proxy's.
# Dependencies are downloaded if the repository has newer ones.
# `$dir` is a temporary directory. `sandboxed` runs the package manager with temporary lists for the requested minor
# version.
# Parameters: minor version images packages...
. ./maintenance/kubeadm/packages/apt/sandbox.sh
. ./maintenance/kubeadm/packages/images.sh
set -u
make_sandbox "$1"
version=$2 images=$3; shift 3
newest_dependencies() { sandboxed apt-cache madison cri-tools kubernetes-cni | awk '!known[$1]++ { print $1 "=" $3 }'; }
sandboxed apt-get update || exit
mkdir -p /var/cache/apt/archives && cd /var/cache/apt/archives || exit
# apt's new solver ignores `--ignore-hold`, and pins count for both: see `install.sh`.
uris() {
  sandboxed apt-get install -y -qq --print-uris --allow-downgrades --ignore-hold --allow-change-held-packages "$@" \
    2> /dev/null
}
# shellcheck disable=SC2046 # one argument for each package
fetched=$(uris "$@") || fetched=$(uris "$@" $(newest_dependencies))
# Turn each line `'URL' NAME_VERSION_ARCH.deb …` into `NAME=VERSION`, and keep the dependencies.
needed=$(echo "$fetched" | sed -n "s/^'[^']*' \([^_ ]*\)_\([^_ ]*\)_[^_ ]*\.deb .*/\1=\2/p" |
  grep -E '^(cri-tools|kubernetes-cni)=')
sandboxed apt-get download "$@" $needed || exit
if [ "$images" = no ]; then pull_kube_proxy "$version"; exit; fi
for deb in kubeadm_"$(echo "${version#v}" | tr - '~')"-*.deb; do :; done  # the latest of several revisions
dpkg-deb -x "$deb" "$dir/new" || exit
pull_images "$dir/new/usr/bin/kubeadm" "$version"
