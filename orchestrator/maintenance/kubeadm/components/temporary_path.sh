# `temporary_path FILE` prints where to write a file's new contents, before renaming them into place.
# Source: Kubernetes documentation, "Create static Pods": the kubelet reads every file in its manifest directory,
# whatever its extension, unless the name begins with a dot.
temporary_path() { echo "${1%/*}/.${1##*/}.orchestrator"; }
