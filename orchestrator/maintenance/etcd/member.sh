# Find the cluster's etcd member on this host. Sets `pid`, `root` (its root directory) and `settings` (its
# --config-file). For a service, also sets `service` (its unit, even if stopped) and `home` (its binary's directory).
# `flag NAME` prints one of etcd's flags, `server NAME` one of the API server's, and `tool NAME` the path of a binary.
# `etcdctl` runs the client.
#
# The member is the static pod's process. If there is no such process and no manifest, it is the service that this
# host's API server lists in `--etcd-servers`; without an API server, the service on etcd's default port is preferred.
# An application may also run an etcd here, and Kubespray runs a second one for events. A static pod's binaries are
# usually only in its container. They can write to the host's disk, because we run them from outside the container.
# Source: proc(5), `/proc/PID/root`. If set, `started_by` is a command prefix for the client. `etcdctl` runs in a
# subshell, because the calling scripts have their own variable `file`.
# Source of `flag`: etcd's documentation, "Configuration options": a flag wins over its environment variable. With
# --config-file both are ignored: its keys have the names of the flags, those for TLS in two sections. The default
# client URL is http://localhost:2379.
. ./maintenance/etcd/units.sh
started_by='' pid='' root='' settings='' service='' home='' arguments='' variables=''
value_of() { sed -n -e "s/^--*$1=//p" -e "/^--*$1\$/{n;p;}" | tail -n 1; }
given() {
  printf '%s\n' "$variables" @ "$arguments" | awk -v name="$1" '
    BEGIN { variable = "ETCD_" toupper(name) "="; gsub(/-/, "_", variable) }
    !words { words = $0 == "@"; if (index($0, variable) == 1) set = substr($0, length(variable) + 1); next }
    follows { value = $0; follows = 0; next }
    sub("^--?" name "=", "") { value = $0; next }
    { follows = $0 ~ "^--?" name "$" }
    END { print (value == "" ? set : value) }'
}
flag() {
  if [ -z "$settings" ]; then given "$1"; return; fi
  case $1 in
    peer-cert-file|peer-key-file|peer-trusted-ca-file) set -- "${1#peer-}" peer-transport-security ;;
    cert-file|key-file|trusted-ca-file|client-cert-auth) set -- "$1" client-transport-security ;;
  esac
  awk -v key="$1:" -v wanted="${2:-}" '
    { sub(/\r$/, "") }
    /^[^ #]/ { section = "" }
    /^[^ #]+: *(#.*)?$/ { section = substr($1, 1, length($1) - 1) }
    $1 == key && section == wanted {
      sub(/^[^:]*: */, ""); sub(/ +#.*/, ""); gsub(/^["\047]|["\047] *$/, ""); print; exit
    }' "$root$settings"
}
lines_of() { { tr '\0' '\n' < "/proc/$1/$2"; } 2> /dev/null || true; }
taken() {
  pid=$1 root=/proc/$1/root arguments=$(lines_of "$1" cmdline) variables=$(lines_of "$1" environ)
  settings=$(given config-file)
}
static() { [ -n "$(ls "/etc/kubernetes/manifests/$1.yaml" /etc/kubernetes/orchestrator-*/"$1.yaml" 2> /dev/null)" ]; }
# Skip the temporary API server of a drill, which uses Unix sockets.
serving_process() {
  for process in $(services kube-apiserver); do
    lines_of "$process" cmdline | grep -q -e '^--etcd-servers=unix:' || echo "$process"
  done | sed 1q
}
server_words() (
  if static kube-apiserver; then
    cat /etc/kubernetes/manifests/kube-apiserver.yaml /etc/kubernetes/orchestrator-*/kube-apiserver.yaml 2> /dev/null |
      sed -n 's/^ *- "\{0,1\}\(--[^" ]*\)"\{0,1\} *$/\1/p'
  elif process=$(serving_process) && [ -n "$process" ]; then lines_of "$process" cmdline
  else for found in $(units_of kube-apiserver | sed 1q); do
    program_of "$found"; unit_words "$found" | sed -n 's/^arg //p'
  done
  fi
)
server() { server_words | value_of "$1"; }
loopback() { sed -E 's#//(localhost|0\.0\.0\.0|\[::1?\])#//127.0.0.1#'; }
serves() {
  listens=$(flag listen-client-urls)
  echo "${listens:-http://localhost:2379},$(flag advertise-client-urls)" | tr , '\n' | loopback | grep -q "$@"
}
# `find_service WORDS…` selects the first service whose client URL matches these grep(1) arguments.
find_service() {
  for process in $(services etcd); do
    taken "$process"
    serves "$@" || continue
    service=$(unit_of_process "$pid" etcd) home=$(dirname -- "$(readlink "/proc/$pid/exe")")
    return 0
  done
  pid='' root=''
  for service in $(units_of etcd); do
    # A shell's argument contains the quotes and semicolons of the commands in it.
    arguments=$(unit_words "$service" | sed -n 's/^arg //p' | tr -d "\"';" | tr ' ' '\n')
    variables=$(unit_words "$service" | sed -n 's/^env //p'); settings=$(given config-file)
    # Skip a unit that a package installed but nobody configured.
    [ -n "$wanted$(flag advertise-client-urls)" ] && serves "$@" || continue
    home=$(printf '%s\n' "$(program_of "$service")" "$arguments" | grep -E '(^|/)etcd$' | sed 1q)
    home=$(dirname -- "$(readlink -m -- "$(command -v "$home" || echo "$home")")")
    return 0
  done
  service='' settings='' arguments='' variables=''
  return 1
}
for process in $(pids_of etcd | tail -n 1); do taken "$process"; done
if [ -z "$pid" ] && ! static etcd; then
  wanted=$(server etcd-servers | tr , '\n' | loopback)
  if [ -n "$wanted" ]; then find_service -x -F -e "$wanted" || true
  else find_service -e ':2379$' || find_service -e '^http' || true
  fi
fi
joins_by_flags() { printf '%s\n' "$arguments" | grep -q -E -e '^--?initial-cluster(-state)?(=|$)'; }
tool() {
  for dir in ${home:+"$home"} "$root/usr/local/bin" "$root/usr/bin" "$root/bin" /usr/local/bin /usr/bin /opt/bin; do
    if [ -x "$dir/$1" ]; then echo "$dir/$1"; return; fi
  done
}
# Source: etcdctl exits if a flag is also set in the environment, for example by /etc/environment. With `--cluster` it
# needs certificates for the other members, even if this one serves plain HTTP on loopback. A server-only certificate
# (RFC 5280, extended key usage) is rejected as a client certificate; the peer certificate is valid for both uses.
etcdctl() (
  unset ETCDCTL_API ETCDCTL_ENDPOINTS ETCDCTL_CACERT ETCDCTL_CERT ETCDCTL_KEY ETCDCTL_WRITE_OUT ETCDCTL_COMMAND_TIMEOUT
  urls=$(flag listen-client-urls | tr , '\n')
  url=$(echo "$urls" | grep -E '//(127\.0\.0\.1|localhost|\[::1\])[:/]' | sed 1q)
  [ -n "$url" ] || url=$(flag advertise-client-urls | cut -d, -f1)
  [ -n "$url" ] || url=http://localhost:2379
  set -- --endpoints="$url" --command-timeout="${patience:-5s}" -w json "$@"
  ca=$(flag trusted-ca-file) cert=$(flag cert-file) key=$(flag key-file)
  if [ -n "$service" ] && openssl x509 -noout -purpose -in "$root$cert" 2> /dev/null | grep -q '^SSL client : No'; then
    cert=$(flag peer-cert-file) key=$(flag peer-key-file)
  fi
  $started_by "$(tool etcdctl)" ${ca:+"--cacert=$root$ca"} ${cert:+"--cert=$root$cert"} ${key:+"--key=$root$key"} "$@"
)
