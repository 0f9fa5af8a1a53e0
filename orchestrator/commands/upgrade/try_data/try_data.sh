# Have a new API server read a copy of the cluster's data. Then check the objects that failed with the current one.
# $1 the image of the new server; without one, its binary comes on standard input
# $2 the host's path of the current server's EncryptionConfiguration; $3 a script for sed(1) that moves its sockets
image=$1 keys_at=$2 sockets=$3
. ./commands/upgrade/try_data/copy_data.sh; . ./maintenance/etcd/mount_image.sh
at_exit 'packed; clear_copy'
# The binary gets another name, so that nothing mistakes it for the host's API server.
if [ -n "$image" ]; then
  mount_image "$image"
  [ -n "$mount" ] || impossible image "ctr cannot mount $image"
  cp "$mount/usr/local/bin/kube-apiserver" next-server 2> said || impossible image "$(cat said)"
  packed
else
  cat > next-server && chmod 700 next-server || exit
fi
printf %s "$keys_at" > keys-at; printf %s "$sockets" > sockets
# Source: kube-apiserver 1.33 to 1.37, `Options.Complete`: it makes its own key before it reads that for tokens.
ln -s certs/apiserver.key accounts.key
set -- "$dir" "" yes "$((4 * size + 536870912))" "$((2 * size + 1073741824))"
. ./maintenance/backups/drill/api_server.sh
at_exit 'over; clear_objects'
objects=$(mktemp -d /dev/shm/orchestrator-try.XXXXXX) || exit
. ./commands/upgrade/try_data/ask_server.sh
present=$program etcd=$started server=
answers() { [ "$(send options --max-time 5 -o /dev/null "$url/$1")" = 200 ]; }
alive() { kill -0 "$server" 2> /dev/null; }
# `within SECONDS PATH…` waits until the server answers at all paths.
within() {
  end=$(($(date +%s) + $1)); shift
  for path; do
    until answers "$path"; do
      alive && [ "$(date +%s)" -lt "$end" ] || return
      sleep 0.2
    done
  done
}
# `restart new|present` starts that server in place of the one that runs. It never gets ready as a whole if it cannot
# read an object, so only the list of its kinds is waited for.
# Admission is off: it depends on who asks, and on other objects. PodSecurity stays, as its rules change with the version.
restart() {
  role=$1
  [ -z "$server" ] || { kill -9 "$server"; wait "$server"; } 2> /dev/null
  started=$etcd program=$dir/next-server
  set -- --enable-priority-and-fairness=false
  [ "$role" = new ] || program=$present
  for name in etcd-prefix service-node-port-range emulated-version; do
    value=$(setting "$name")
    [ -z "$value" ] || [ "$role $name" = "new emulated-version" ] || set -- "$@" "--$name=$value"
  done
  set -- "$@" $(grep -E '^--allow-privileged(=|$)' flags)
  off=$("$program" --help 2>&1 | sed -n 's/.*--enable-admission-plugins .*default enabled ones (\([^)]*\)).*/\1/p' |
    tr -d ' ' | sed 's/,PodSecurity,/,/')
  [ -n "$off" ] || { echo "error: its help does not list its admission plugins" > server.log; return 1; }
  start_server "$@"
  within 120 version || return
  if grep -q -s '^[^#]*unix://' encryption.yaml && ! { within 15 readyz/kms-providers || answers readyz/kms-provider-0; }
  then echo "error: it does not reach the KMS plugin that has the keys" >> server.log; return 1; fi
  within 30 readyz/poststarthook/crd-informer-synced readyz/poststarthook/apiservice-discovery-controller \
    readyz/autoregister-completion || head unready "$role"
}
# The last error of the server.
ended() { head ended "$1"; grep -E '^[EF][0-9]|^[Ee]rror|^panic' server.log | tail -n 1 | body; exit 0; }

prefix=$(echo "/$(setting etcd-prefix | grep . || echo registry)/" | tr -s /)
# Without the API servers' internal keys, which no client sees.
list_keys() {
  ask_it get --prefix --keys-only "$prefix" > listed 2> said || impossible start "$(tail -n 1 said)"
  awk -v prefix="$prefix" 'index($0, prefix) == 1 { print substr($0, length(prefix) + 1) }' listed |
    grep -v -E '^(masterleases|peerserverleases|ranges)/' > keys
}
# Events expire in the copy, too, and a server removes the defaults of its predecessor.
refused_keys() { list_keys; sed -n '/^@@/{n;s/^ //p;}' answers | grep -x -F -f - keys > refused; : > answers; }

list_keys
head objects "$(wc -l < keys)" "$prefix"
restart new && ask_all new keys || ended new
refused_keys
# Only what fails twice counts: a server that has just started may not list all of its kinds yet.
[ ! -s refused ] || ask_all new refused || ended new
cat answers; head asked new
if [ -s answers ]; then
  refused_keys
  restart present && ask_all present refused || ended present
  cat answers
fi
head asked present
