# After `prepare_server`, `start_server FLAG…` starts `$server_binary` as an API server on the temporary etcd, without the
# admission plugins in `$disabled_plugins`. The server exits with the script.
# The binary comes from the host's own API server, or from its image if that is not running, with the flags that determine
# which objects it can read and accept. `k` is kubectl for this server. Its token is new, and never on a command line.
# The server can reach only its etcd, through a socket in the directory, and KMS plugins. If the script runs as root,
# the server is in a network namespace with only loopback. Requests to the cluster, such as webhooks and aggregated
# APIs, go to a socket that does not exist.
# Source: k8s.io/apiserver, EgressSelectorConfiguration: `cluster` is for Services, `controlplane` for the URLs of
# webhooks. unshare(1), nsenter(1), proc(5).
# Source: the flags of kube-apiserver 1.35 to 1.37. Without a watch cache, the server reads only what is requested. It
# generates its own certificate. RBAC is off, because the only user may read everything.
# From the included files:
#   dir, server_memory  the working directory, and the server's memory limit in bytes
#   programs            the user's directories with binaries; "" to use the host's own
#   server_args         the command line of the host's API server, one argument per line
#   services, pids_of   print the PIDs of a component: outside of pods, and in its static pod
#   mount_of NAME       mounts the image of a static pod at `$mount`
#   limited BYTES       prints a command prefix that limits memory and lowers the priority
# The files `manifest` (of the host's API server) and `accounts.key` were uploaded to the working directory.
. ./maintenance/backups/drill/copy.sh
. ./at_exit.sh
. ./cluster/facts/processes.sh
. ./cluster/facts/sockets.sh
. ./maintenance/etcd/mount_image.sh
server='' disabled_plugins=''
# `setting NAME` prints a flag of the host's own API server.
setting() { value_of "$1" < flags; }

# Set `server_binary` and `kubectl`, and write the flags of the host's API server to the file `flags`. `live_pid` is that
# server's process, if it is running.
find_server_binary() {
  live_pid=; : > flags
  if [ -z "$programs" ]; then
    live_pid=$({ services kube-apiserver; pids_of kube-apiserver; } | tail -n 1)
    # The process may exit at this very moment.
    if ! { [ -n "$live_pid" ] && cp "/proc/$live_pid/root$(readlink "/proc/$live_pid/exe")" kube-apiserver &&
      tr '\0' '\n' < "/proc/$live_pid/cmdline" > flags && [ -s flags ]; } 2> /dev/null; then live_pid=; fi
  fi
  if [ -n "$live_pid" ]; then
    server_binary=$dir/kube-apiserver
  elif [ -s manifest ]; then
    mount_of kube-apiserver; server_binary=$mount/usr/local/bin/kube-apiserver
    manifest_flags "$(known_as kube-apiserver)" > flags
  else
    server_binary=$(find_binary kube-apiserver)
    # The binary of a stopped service.
    [ -n "$programs" ] || printf '%s' "$server_args" > flags
    [ ! -s flags ] || server_binary=$(sed 1q flags)
  fi
  [ -x "$server_binary" ] || { heading missing kube-apiserver; exit 0; }
  kubectl=$(find_binary kubectl) || { heading missing kubectl; exit 0; }
}

# Provide encryption.yaml, unless the user did. temporary_server.py uploads `keys-at` (the file's path on the host) and
# `sockets` (a sed script that replaces KMS socket paths in the container with those on the host).
find_keys() {
  # Use the running server's keys, or else the host file that its manifest refers to.
  keys=$(setting encryption-provider-config)
  if [ ! -f encryption.yaml ] && [ -n "$keys" ]; then
    if [ -z "$live_pid" ] || ! cp "/proc/$live_pid/root$keys" encryption.yaml 2> /dev/null; then
      [ ! -s keys-at ] || keys=$(cat keys-at)
      cp "$keys" encryption.yaml 2> said || { heading failed keys; body < said; exit 0; }
    fi
  fi
  if [ -f encryption.yaml ] && [ -f sockets ]; then sed -i -f sockets encryption.yaml; fi
}

# Write the configuration files, and choose a free `port`. `network_isolation` is the command prefix that isolates the network.
configure_server() {
  cat > egress.yaml << END
apiVersion: apiserver.k8s.io/v1beta1
kind: EgressSelectorConfiguration
egressSelections:
- name: cluster
  connection: &nowhere {proxyProtocol: HTTPConnect, transport: {uds: {udsName: $dir/nowhere}}}
- name: controlplane
  connection: *nowhere
END
  network_isolation=
  if [ "$(id -u)" = 0 ] && command -v ip > /dev/null && unshare --net true 2> /dev/null; then network_isolation="unshare --net"; fi
  port=
  until [ -n "$port" ] && ! listens "$port"; do
    port=$((20000 + $(od -An -N2 -tu2 /dev/urandom) % 12000))
  done
  token=$(od -An -N32 -tx1 /dev/urandom | tr -d ' \n')
  echo "$token,orchestrator,orchestrator,system:masters" > tokens.csv
  cat > kubeconfig << END
apiVersion: v1
kind: Config
clusters: [{name: s, cluster: {server: "https://127.0.0.1:$port", certificate-authority: $dir/certs/apiserver.crt}}]
users: [{name: s, user: {token: "$token"}}]
contexts: [{name: s, context: {cluster: s, user: s}}]
current-context: s
END
}
prepare_server() {
  at_exit stop_server
  find_server_binary
  find_keys
  configure_server
}
stop_server() { kill_server "$server"; unmount_images; }

# Replace this shell with the API server. A new network namespace needs its loopback interface brought up first.
serve() {
  for name in service-cluster-ip-range runtime-config feature-gates; do
    # Feature gates and APIs accumulate if their flag is repeated.
    value=$(sed -n -e "s/^--*$name=//p" -e "/^--*$name\$/{n;p;}" flags | paste -s -d , -)
    [ "$name" != service-cluster-ip-range ] || value=$(setting "$name" | grep . || echo 10.96.0.0/12)
    [ -z "$value" ] || set -- "$@" "--$name=$value"
  done
  [ ! -f encryption.yaml ] || set -- "$@" --encryption-provider-config=encryption.yaml
  exec $(limited "$server_memory") $network_isolation sh -c '[ "$1" = no ] || ip link set lo up; shift; exec "$@"' sh "${network_isolation:-no}" \
    env GOMEMLIMIT="$((server_memory * 9 / 10))" "$server_binary" --etcd-servers=unix://127.0.0.1:1 --bind-address=127.0.0.1 \
    --advertise-address=127.0.0.1 --secure-port="$port" --cert-dir="$dir/certs" --endpoint-reconciler-type=none \
    --watch-cache=false --profiling=false --authorization-mode=AlwaysAllow --anonymous-auth=false \
    --token-auth-file=tokens.csv --service-account-issuer=https://kubernetes.default.svc \
    --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key \
    --egress-selector-config-file=egress.yaml --disable-admission-plugins="${disabled_plugins#,}" "$@"
}
start_server() {
  serve "$@" > server.log 2>&1 < /dev/null &
  server=$!
}

# Run a command in the server's network namespace.
next_to_server() {
  inside=; [ -z "$network_isolation" ] || inside="nsenter --net=/proc/$server/ns/net"
  HOME=$dir nice -n 19 $inside "$@"
}
k() { next_to_server "$kubectl" --kubeconfig="$dir/kubeconfig" --cache-dir="$dir/cache" "$@"; }
