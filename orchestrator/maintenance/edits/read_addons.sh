# Print CoreDNS and kube-proxy, with the managers of their fields.
. ./cluster/facts/frame.sh
. ./cluster/facts/layout.sh
for addon in deployment/coredns daemonset/kube-proxy; do
  if object=$(kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=20s -n kube-system get "$addon" \
    --ignore-not-found --show-managed-fields -o json 2> /dev/null); then
    heading addon "${addon#*/}"; printf '%s\n' "$object" | body
  fi
done
