# All certificates that the components of this host use, and those in the usual directories. No private key is printed.
# $@ `POD=PATH` for each path that the manifest of a static pod mentions
# Source: "PKI certificates and requirements" has kubeadm's paths. kubelet, `--cert-dir`: its own certificates are
# `kubelet-client-current.pem`, `kubelet-server-current.pem`, and the self-signed `kubelet.crt`. k3s,
# `pkg/daemons/control/deps`: `server/tls` and `agent` below its directory.
. ./commands/certificates/stage.sh
. ./cluster/facts/node_programs.sh
. ./cluster/facts/kubeconfig.sh
. ./cluster/facts/services_unit.sh
set -u
# From the libraries: `pki` and `pods` are the certificate and manifest directories. `find_rancher` sets `rancher` to
# `k3s`, `rke2` or "", and `rancher_data` to its directory. `describe_stage` reports a CA replacement in progress.
describe_stage
# `pem_blocks TYPE` prints the PEM blocks of that type in its input.
pem_blocks() { tr -d '\r' | sed -n "/^-----BEGIN $1-----/,/^-----END $1-----/p" | body; }
absolute_paths() { tr -s ' \t\r=,"'"'" '\n' | grep '^/' | sort -u; }
is_kubeconfig() { grep -q -s -E 'client-certificate|certificate-authority' "$1"; }
seen=' '

# `describe FILE [USER]`: a file of certificates, or a kubeconfig.
describe() {
  [ -f "$1" ] || return 0
  real=$(readlink -f "$1")
  [ -z "${2:-}" ] || heading uses "$2" "$real"
  case $seen in *" $real "*) return 0 ;; esac
  seen="$seen$real "
  if grep -q -e '^-----BEGIN CERTIFICATE' "$1"; then
    if grep -q -e 'PRIVATE KEY-----' "$1"; then key=$1; elif [ -f "${1%.crt}.key" ]; then key=${1%.crt}.key; else key=; fi
    heading file "$1" "$real" "$key"; pem_blocks CERTIFICATE < "$1"
  elif is_kubeconfig "$1"; then
    # With several clusters or users in a kubeconfig, this script cannot tell which belong together.
    for field in certificate-authority-data client-certificate-data; do
      [ "$(grep -o "$field" "$1" | wc -l)" -le 1 ] || return 0
    done
    for field in certificate-authority client-certificate; do
      heading embedded "$1" "$real"; kubeconfig_value "$1" "$field-data" | base64 -d 2> /dev/null | pem_blocks CERTIFICATE
    done
  elif ! grep -q -e 'PUBLIC KEY-----' "$1"; then  # the key of service accounts may have any name
    # A section without text reports the file as damaged.
    case $1 in *.crt) heading file "$1" "$real" ;; esac
  fi
}

# `referenced_files USER`: the files that the input refers to, and those that its kubeconfigs and config files refer to.
referenced_files() {
  for named in $(absolute_paths); do
    [ -f "$named" ] || continue
    echo "$named $1"
    case $named in
      *.crt | *.pem | *.key) ;;
      *) grep -I -s -i -E 'cert|ca-?file|kubeconfig' "$named" | absolute_paths | sed "s/\$/ $1/" ;;
    esac
  done
}

# Print `FILE [USER]` for each file that may contain a certificate. USER is the component that reads it.
list_files() {
  for file in "$pki"/*.crt "$pki"/etcd/*.crt /etc/kubernetes/*.conf; do echo "$file"; done
  echo /root/.kube/config
  for use; do
    [ ! -f "${use#*=}" ] || echo "${use#*=}" | referenced_files "${use%%=*}"
  done
  node_units | while read -r binary unit _; do
    flags=$(unit_env_and_args "$unit" | flags_of "$binary")
    echo "$flags" | referenced_files "$binary"
    [ "$binary" = kubelet ] || continue
    directory=$(echo "$flags" | sed -n 's/^cert-dir=//p' | tail -n 1)
    for name in kubelet-client-current.pem kubelet-server-current.pem kubelet.crt; do
      echo "${directory:-/var/lib/kubelet/pki}/$name kubelet"
    done
  done
  [ -z "$rancher" ] || for file in "$rancher_data"/server/tls/*.crt "$rancher_data"/server/tls/*/*.crt \
    "$rancher_data"/agent/*.crt; do echo "$file $rancher"; done
}

# `resolve DIRECTORY`: Kubespray's certificates have two paths, because `pki` is a link.
resolve() { [ ! -d "$1" ] || heading directory "$1" "$(readlink -f "$1")"; }

heading clock "$(date +%s)"
heading pki "$pki"
for path in "$pki" /etc/kubernetes/pki; do resolve "$path"; resolve "$path/etcd"; done
if find_rancher; then heading rancher "$rancher"; fi
list_files "$@" | while read -r file user; do describe "$file" "$user"; done
for name in etcd kube-apiserver kube-controller-manager; do
  [ ! -f "$pods/$name.yaml" ] || { heading manifest "$name"; body < "$pods/$name.yaml"; }
done
for use; do
  path=${use#*=}
  case $path in *.crt | *.key | *.pub | *.pem) echo "${path%/*}" ;; esac
done | sort -u | while read -r path; do resolve "$path"; done
for file in "$pki/ca.key" "$pki/etcd/ca.key" "$pki/front-proxy-ca.key" "$pki/sa.key"; do
  [ ! -f "$file" ] || heading key "$file" "$(digest "$file")"
done
[ ! -f "$pki/sa.pub" ] || { heading public; pem_blocks '[A-Z ]*PUBLIC KEY' < "$pki/sa.pub"; }
