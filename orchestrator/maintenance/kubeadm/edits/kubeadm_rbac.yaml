# The RBAC objects that `kubeadm upgrade apply` writes again. Unlike those of the addons, kubeadm cannot print them.
# Source: kubeadm 1.31 to 1.37, `phases/uploadconfig`, `phases/kubelet/config.go` and `phases/bootstraptoken`.
- kind: Role
  metadata: {name: "kubeadm:nodes-kubeadm-config", namespace: kube-system}
  rules: [{apiGroups: [""], resources: [configmaps], resourceNames: [kubeadm-config], verbs: [get]}]
- kind: RoleBinding
  metadata: {name: "kubeadm:nodes-kubeadm-config", namespace: kube-system}
  roleRef: {kind: Role, name: "kubeadm:nodes-kubeadm-config"}
  subjects:
    - &tokens {kind: Group, name: "system:bootstrappers:kubeadm:default-node-token"}
    - &nodes {kind: Group, name: "system:nodes"}
- kind: Role
  metadata: {name: "kubeadm:kubelet-config", namespace: kube-system}
  rules: [{apiGroups: [""], resources: [configmaps], resourceNames: [kubelet-config], verbs: [get]}]
- kind: RoleBinding
  metadata: {name: "kubeadm:kubelet-config", namespace: kube-system}
  roleRef: {kind: Role, name: "kubeadm:kubelet-config"}
  subjects: [*nodes, *tokens]
- kind: ClusterRole
  metadata: {name: "kubeadm:get-nodes"}
  rules: [{apiGroups: [""], resources: [nodes], verbs: [get]}]
- kind: ClusterRoleBinding
  metadata: {name: "kubeadm:get-nodes"}
  roleRef: {kind: ClusterRole, name: "kubeadm:get-nodes"}
  subjects: [*tokens]
- kind: ClusterRoleBinding
  metadata: {name: "kubeadm:kubelet-bootstrap"}
  roleRef: {kind: ClusterRole, name: "system:node-bootstrapper"}
  subjects: [*tokens]
- kind: ClusterRoleBinding
  metadata: {name: "kubeadm:node-autoapprove-bootstrap"}
  roleRef: {kind: ClusterRole, name: "system:certificates.k8s.io:certificatesigningrequests:nodeclient"}
  subjects: [*tokens]
- kind: ClusterRoleBinding
  metadata: {name: "kubeadm:node-autoapprove-certificate-rotation"}
  roleRef: {kind: ClusterRole, name: "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient"}
  subjects: [*nodes]
- kind: Role
  metadata: {name: "kubeadm:bootstrap-signer-clusterinfo", namespace: kube-public}
  rules: [{apiGroups: [""], resources: [configmaps], resourceNames: [cluster-info], verbs: [get]}]
- kind: RoleBinding
  metadata: {name: "kubeadm:bootstrap-signer-clusterinfo", namespace: kube-public}
  roleRef: {kind: Role, name: "kubeadm:bootstrap-signer-clusterinfo"}
  subjects: [{kind: User, name: "system:anonymous"}]
