# Directories on a host: the kubelet's, orchestrator's, and that of the plan in `$plan`, if any.
pods=/etc/kubernetes/manifests aside=/etc/kubernetes/orchestrator-${plan:-} state=/var/lib/orchestrator
# `own DIRECTORY` exits unless the plan has started on this host, which it records in that directory.
own() { [ -e "$1/own" ] || { echo "$plan did not begin here" >&2; exit 7; }; }
