# Directories on a host: the kubelet's and orchestrator's. `use_plan NAME` adds the one to which a plan moves manifests.
pods=/etc/kubernetes/manifests state=/var/lib/orchestrator
aside_path() { echo "/etc/kubernetes/orchestrator-$1"; }
use_plan() { plan=$1 aside=$(aside_path "$1"); }
# `require_own DIRECTORY` exits unless the plan has started on this host, which it records in that directory.
require_own() { [ -e "$1/own" ] || { echo "$plan did not begin here" >&2; exit 7; }; }
