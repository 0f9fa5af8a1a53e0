# Runs in a container of a kind node image, and prints a tar archive of its binaries and of kubeadm's images.
# Source: kind 0.33, `pkg/build/nodeimage`: binaries are in /usr/bin, and images in the store of the image's containerd,
# which starts without privileges.
set -eu
version=$(kubeadm version -o short) out=$(mktemp -d)
mkdir "$out/$version"; cd "$out/$version"
for name in kubeadm kubelet kubectl; do ln -s "$(command -v "$name")" "$name"; done
containerd > /dev/null 2>&1 &
n=0
until ctr --namespace k8s.io images ls -q > "$out/images" 2> /dev/null; do
  n=$((n + 1)); [ "$n" -lt 300 ] || { echo "the image's containerd did not start" >&2; exit 1; }
  sleep 0.2
done
for image in $(kubeadm config images list --kubernetes-version "$version" 2> /dev/null | grep -xF -f "$out/images"); do
  name=${image##*/}
  # The store may lack layers that were unpacked (containerd#5895). Then hosts pull that image.
  ctr --namespace k8s.io images export "${name%:*}.tar" "$image" >&2 || rm -f "${name%:*}.tar"
done
tar --create --dereference --directory="$out" "$version"
