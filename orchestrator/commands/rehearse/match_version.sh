# $1 `apply` or `node`; $2 the version, such as v1.36.3
# Bring the static pods of a copy's control plane node to production's version, with the kubeadm that was just installed.
# Source: kind, `pkg/cluster/internal/kubeadm/config.go`: kind skips kubeadm's preflight checks, which can fail in a
# container.
set -eu
if [ "$1" = apply ]; then set -- apply "$2" --yes --force; else set -- node; fi
kubeadm upgrade "$@" --ignore-preflight-errors=all --certificate-renewal=false
