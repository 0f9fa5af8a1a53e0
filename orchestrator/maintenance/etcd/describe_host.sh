# Describe the member on this host: how it was started, where its data is, and its metrics.
# With `moved` as $1, also report manifests that are missing from the kubelet's directory, and where they are. If a
# component has exactly one such manifest, describe the host as if that manifest were in place.
# Source: proc(5); etcd also reads flags from variables such as ETCD_NAME. kubeadm exposes
# etcd's metrics as plain HTTP on loopback.
# From the libraries:
#   $pid, $service, $home   etcd's process, systemd unit, and the directory of that unit's binary; empty without one
#   $settings, $arguments   etcd's --config-file and its command line
#   $pods, $pki             the directories of static pod manifests and of certificates
#   flag NAME, server NAME  print a flag of etcd, or of the API server
#   static NAME             succeeds if the component is a static pod
#   services NAME           prints the PIDs of a component that runs outside of pods
#   holds UNIT              prints the drop-ins with which a run keeps the unit stopped
#   ask NAME COMMAND…       prints a command's output as a section; `heading` and `body` do so in two parts
# Runs after: maintenance/etcd/with_member.sh
. ./cluster/facts/frame.sh
. ./cluster/facts/paths.sh
. ./maintenance/etcd/etcdctl.sh
. ./cluster/facts/layout.sh
. ./cluster/facts/manifest_values.sh
. ./maintenance/etcd/manifests.sh
. ./cluster/facts/component_units.sh
set -u
etcd_manifest=$pods/etcd.yaml server_manifest=$pods/kube-apiserver.yaml servers=$(server etcd-servers)

# ---- Manifests, including moved ones and duplicates.
is_absent() { [ ! -f "$pods/$1.yaml" ] && [ -z "$(services "$1")$(server_unit "$1")" ]; }
stopped_by_hand=
report_absent() { stopped_by_hand=yes; heading absent "$1"; moved_manifests "$1" | body; }
if [ "${1:-}" = moved ] && is_kubeadm_node; then
  if is_absent kube-apiserver; then
    report_absent kube-apiserver
    server_manifest=$(manifest_of kube-apiserver)
    servers=$(value_in_manifest_of kube-apiserver --etcd-servers)
  fi
  # etcd belongs on this host if its certificate is here, and the API server connects to it on loopback.
  if [ ! -f "$etcd_manifest" ] && [ -z "$service" ] && [ -f "$pki/etcd/server.crt" ] &&
    echo "$servers" | loopback | grep -q -F //127.0.0.1; then
    report_absent etcd
    etcd_manifest=$(manifest_of etcd)
  fi
  # A run that failed at the API server's health check has only these two left in its directory.
  if [ -n "$stopped_by_hand" ] || ls /etc/kubernetes/orchestrator-*/kube-*.yaml > /dev/null 2>&1; then
    for name in kube-controller-manager kube-scheduler; do ! is_absent "$name" || report_absent "$name"; done
  fi
fi
if [ -f "$etcd_manifest" ]; then heading manifest "$pods/etcd.yaml"; body < "$etcd_manifest"; fi
for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
  manifest_values "$name" duplicate | while read -r file; do heading copy "$name" "$file"; done
done

# ---- The API server, the certificates and the addresses. A `loose` component is neither a static pod nor a service.
unit() { heading unit "$1" "$2"; holds "$2" | body; }
ask servers echo "$servers"
ask prefix server etcd-prefix
ca_file=$pki/ca.crt
if [ -f "$server_manifest" ]; then
  heading manifest "$pods/kube-apiserver.yaml"; body < "$server_manifest"
elif ! static kube-apiserver; then
  for name in kube-apiserver kube-controller-manager kube-scheduler; do
    unit_name=$(server_unit "$name")
    if [ -n "$unit_name" ]; then unit "$name" "$unit_name"
    elif [ -n "$(services "$name")" ]; then heading loose "$name"; fi
  done
  for process in $(serving_process); do ask release "/proc/$process/exe" --version; done
  [ -f "$ca_file" ] || ca_file=$(server client-ca-file)
fi
ask authority sha256sum "$ca_file"
etcd_setting() { [ ! -f "$etcd_manifest" ] || value_in_manifest_of etcd "$1"; }
cert=$(etcd_setting --cert-file)
[ -n "$cert" ] || cert=$(flag cert-file)
ask certificate cat "${cert:-$pki/etcd/server.crt}"
# Source: kubeadm's preflight requires `ip`.
ask addresses ip -o address
data=$(etcd_setting data-dir)
is_elf() { [ "$(dd if="$(command -v "$1")" bs=1 skip=1 count=3 2> /dev/null)" = ELF ]; }
# Fetch etcd's metrics with bash's /dev/tcp, so that kubeadm's hosts need no curl.
metrics() {
  for url in $(flag listen-metrics-urls | tr , ' '); do
    case $url in http://*) ;; *) continue ;; esac
    address=${url#http://}; name=${address%:*}; name=${name#[}  # bash takes an IPv6 address without its brackets
    bash -c 'exec 3<> "/dev/tcp/$0/$1" && printf "GET /metrics HTTP/1.0\r\n\r\n" >&3 && timeout 5 cat <&3' \
      "${name%]}" "${address##*:}" && return
  done
  # Source: etcd, "Monitoring": the client port also serves the metrics.
  url=$(flag advertise-client-urls | cut -d , -f 1) ca=$(flag trusted-ca-file) crt=$(flag cert-file) key=$(flag key-file)
  [ -z "$url" ] || curl -q -s --max-time 3 --noproxy '*' ${ca:+--cacert "$root$ca"} ${crt:+--cert "$root$crt"} \
    ${key:+--key "$root$key"} "$url/metrics"
}

# ---- etcd as a systemd service. The sections: `lacks` is a missing certificate or key, `needs` lists its configuration
# files, `wrapped` means that a script passes --initial-cluster, and `forced` that it has --force-new-cluster.
if [ -n "$service" ]; then
  unit etcd "$service"
  for name in cert-file key-file trusted-ca-file peer-cert-file peer-key-file peer-trusted-ca-file; do
    file=$(flag "$name"); case $file in /*) [ -s "$file" ] || heading lacks "$file" ;; esac
  done
  heading needs
  { echo "$settings"; property "$service" EnvironmentFiles | sed 's/ (ignore_errors=.*//'; } | body
  if [ -z "$settings" ] && joins_by_flags; then
    case $(binary_of "$service") in etcd | */etcd) is_elf "$(binary_of "$service")" ;; *) false ;; esac || heading wrapped
  fi
  # Source: etcd's default is NAME.etcd in its working directory.
  data=$(flag data-dir); [ -n "$data" ] || data=$(flag name | grep . || echo default).etcd
  case $data in /*) ;; *) data=$(property "$service" WorkingDirectory | sed 's/^[-!]*//')/$data ;; esac
  data=$(readlink -m -- "$data"); heading directory "$data"
  if printf '%s\n' "$arguments" | grep -q -x -E -e '--?force-new-cluster(=true)?' ||
    [ "$(flag force-new-cluster)" = true ]; then heading forced; fi
fi

# ---- etcd's flags, tools, version and health.
if [ -n "$pid$service" ]; then
  if [ -n "$pid" ]; then heading process "$pid"; else heading configured; fi
  for name in name data-dir wal-dir cert-file key-file trusted-ca-file client-cert-auth listen-client-urls \
    advertise-client-urls listen-peer-urls initial-advertise-peer-urls peer-cert-file peer-key-file \
    peer-trusted-ca-file quota-backend-bytes listen-metrics-urls initial-cluster discovery discovery-srv; do
    echo "$name=$(flag "$name")"
  done | body
  for name in etcdctl etcdutl; do
    binary=$(tool "$name"); if [ -n "$binary" ]; then heading tool "$name" "$binary"; fi
  done
  [ -z "$home" ] || heading home "$home"
fi
# A file with that name may be a script that starts a container.
if [ -z "$pid" ] && [ -n "$service" ] && is_elf "$home/etcd"; then ask version "$home/etcd" --version; fi
if [ -n "$pid" ]; then
  ask cgroup cat "/proc/$pid/cgroup"
  if [ -n "$service" ]; then ask version "/proc/$pid/exe" --version
  else ask version "/proc/$pid/root$(readlink "/proc/$pid/exe")" --version; fi
  # The flag of a static pod is a path in its container.
  [ -n "$data" ] || [ -f "$etcd_manifest" ] || data=$(flag data-dir)
  ask status etcdctl endpoint status
  ask health etcdctl endpoint health
  heading metrics
  metrics 2> /dev/null | grep -E '^etcd_disk_(wal_fsync|backend_(commit|defrag))_duration_seconds_(sum|count|bucket)' | body
fi

# ---- The data directory.
if [ -n "$data" ] && [ -d "$data" ]; then
  # A restore renames the directory, not a link to it.
  data=$(readlink -m -- "$data")
  ask entries ls "$data"
  heading data "$data"
  {
    stat -c '%u %g %a' "$data"
    if mountpoint -q "$data"; then echo yes; else echo no; fi
    df -P -B1 "$data" | tail -n 1
    du -s -B1 "$data" | cut -f1
  } 2> /dev/null | body
fi
stamp=/var/lib/orchestrator/etcd-defragmented
if [ -f "$stamp" ]; then ask defragmented stat -c %Y "$stamp"; fi
heading end
