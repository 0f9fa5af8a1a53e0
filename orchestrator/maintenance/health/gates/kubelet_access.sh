# Let the API server reach kubelets (`kubectl logs`, `kubectl exec`) after a restore to a time before kubeadm allowed
# it. Source: kubeadm since 1.33.12, 1.34.8, 1.35.5 and 1.36.1, `AllowAPIServerToAccessKubeletAPI`: the certificate
# `apiserver-kubelet-client` no longer has a group. A ClusterRoleBinding replaces the group, and only `kubeadm init` and
# `kubeadm upgrade apply` create that.
. ./cluster/facts/layout.sh
kubelet_access() {
  certificate=$pki/apiserver-kubelet-client.crt
  [ -f "$certificate" ] && [ -f /etc/kubernetes/admin.conf ] || return 0
  # A certificate that still has a group (`O=` in its subject) needs no binding.
  ! openssl x509 -in "$certificate" -noout -subject 2> /dev/null | grep -q 'O *= *[a-z]' || return 0
  kubectl --kubeconfig=/etc/kubernetes/admin.conf --request-timeout=10s create clusterrolebinding \
    kubeadm:apiserver-kubelet-client --clusterrole=system:kubelet-api-admin --user=kube-apiserver-kubelet-client \
    > /dev/null 2>&1 || true
}
