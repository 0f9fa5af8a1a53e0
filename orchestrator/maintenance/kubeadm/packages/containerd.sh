# `containerd_dump` prints all settings of containerd. `containerd_setting PATTERN` prints the first text setting with
# such a name that is not empty.
# Source: containerd-config(8): `dump` includes defaults and imports. 1.x quotes with ", and 2.x with '.
# Source: containerd 2.0.5, `cmd/containerd/command/config.go`: `dump` shows the defaults instead of the CRI settings of
# a version 2 file. `migrate` prints them, and changes no file. From 2.0.6 on, both are the same; 1.x has no `migrate`.
. ./cluster/facts/layout.sh
containerd_dump() (
  case $(containerd --version) in *" v2.0."* | *" 2.0."*) verb=migrate ;; *) verb=dump ;; esac
  if [ -f "$containerd_config" ]; then containerd --config "$containerd_config" config "$verb"; else containerd config "$verb"; fi
) 2> /dev/null
# Print VALUE from the first line `NAME = "VALUE"` on standard input whose name matches the pattern.
first_setting() { grep -E "^ *$1 = ['\"][^'\"]" | sed -E "s/^[^'\"]*.([^'\"]*).*/\1/; 1q"; }
containerd_setting() { containerd_dump | first_setting "$1"; }
# `cri_works` is true if the running containerd has loaded its CRI plugin. containerd also runs if that has failed.
cri_works() { ctr plugins ls 2> /dev/null | grep -q 'grpc\.v1 *cri .*ok'; }
# `ctr_images import|pull ARGUMENTS` unpacks images for the kubelet's containers.
# Source: kind 0.33, `nodeutils.LoadImageArchive`: ctr does not know the snapshotter that those use.
# Source: containerd 2.3, `plugins/transfer/plugin_defaults_linux.go`: the transfer service, which ctr 2 uses, unpacks
# only for overlayfs. ctr 1.6 has neither that service nor `--local`.
ctr_images() (
  verb=$1; shift
  snapshotter=$(containerd_setting snapshotter)
  local=$(ctr images "$verb" --help 2> /dev/null | grep -o -w -e --local | sed 1q)
  exec ctr --namespace k8s.io images "$verb" ${local:+"$local"} ${snapshotter:+"--snapshotter=$snapshotter"} "$@"
)
# `cri_pull IMAGE [SECONDS]` needs crictl. Unlike `ctr images pull`, it uses containerd's mirrors and credentials.
socket=unix:///run/containerd/containerd.sock
cri_pull() { timeout "${2:-0}" crictl --runtime-endpoint "$socket" --image-endpoint "$socket" pull "$1" < /dev/null; }
# `restart_containerd` fails unless the CRI plugin works afterwards. Containers keep running.
# Source: containerd's `containerd.service`: `KillMode=process`.
restart_containerd() (
  systemctl reset-failed containerd 2> /dev/null
  if systemctl restart containerd; then
    for _ in $(seq 60); do
      if cri_works; then exit 0; fi
      sleep 0.5
    done
  fi
  echo "containerd's CRI plugin does not start: see journalctl -u containerd" >&2
  exit 1
)
