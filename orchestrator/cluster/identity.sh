# Print the hostname, and then the digests of the cluster CAs on this host.
# $1: the script that prints the digests.
uname -n
exec 2> /dev/null
if ! sh -c "$1" | grep .; then
  # It printed nothing: only root may read the CA with k3s and RKE2, and on hardened hosts.
  # With -n, no password is sent to a host that is not recognized yet.
  sudo -n sh -c "$1"
fi
