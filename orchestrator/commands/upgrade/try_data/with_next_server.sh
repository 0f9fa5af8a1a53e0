# Put the new API server's binary next to the copy of the data, prepare the current server, and run a command.
# $1 the image of the new server; without one, its binary comes on standard input
# $2 the host's path of the current server's EncryptionConfiguration; $3 a script for sed(1) that moves its sockets
# Parameters: image keys_at sockets
. ./maintenance/etcd/mount_image.sh
. ./maintenance/backups/drill/api_server.sh
. ./commands/upgrade/try_data/impossible.sh
set -u
image=$1 keys_at=$2 sockets=$3; shift 3
at_exit unmount_images
# The binary gets another name, so that nothing mistakes it for the host's API server.
if [ -n "$image" ]; then
  # Sets `mount` to the image's root directory, or to "" if that fails.
  mount_image "$image"
  [ -n "$mount" ] || impossible image "ctr cannot mount $image"
  cp "$mount/usr/local/bin/kube-apiserver" next-server 2> errors || impossible image "$(cat errors)"
  unmount_images
else
  cat > next-server && chmod 700 next-server || exit
fi
printf %s "$keys_at" > keys-at; printf %s "$sockets" > sockets
# Source: kube-apiserver 1.33 to 1.37, `Options.Complete`: it makes its own key before it reads that for tokens.
ln -s certs/apiserver.key accounts.key
# Sets the four variables that are exported for the command.
prepare_server
export ORCHESTRATOR_SERVER_BINARY="$server_binary" ORCHESTRATOR_SERVER_KUBECTL="$kubectl"
export ORCHESTRATOR_SERVER_PORT="$port" ORCHESTRATOR_SERVER_WALL="$network_isolation"
# `tied` prints a prefix that kills the command when this shell dies.
$(tied) "$@"
