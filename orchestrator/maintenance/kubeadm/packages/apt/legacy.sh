# apt's part of ../legacy.sh. Source: Kubernetes documentation, "Installing kubeadm".
. ./cluster/facts/apt/sources.sh
. ./maintenance/kubeadm/packages/legacy.sh
in_sources() { in_apt_sources "$@"; }
find_sources() { find_apt_sources; }
find_destination() { destination=/etc/apt/sources.list.d/kubernetes.list key_file=/etc/apt/keyrings/kubernetes-apt-keyring.gpg; }
new_entry() { echo "deb [signed-by=$2] $1/deb/ /"; }
# `download_key URL FILE`. apt's helper knows apt's proxies and logins.
download_key() {
  /usr/lib/apt/apt-helper -o APT::Sandbox::User=root -o Acquire::Retries=0 -o Acquire::http::Timeout=15 \
    download-file "$(echo "$1" | sed 's/^file:/copy:/')/deb/Release.key" "$2"
}
