# Create a bootstrap token that expires in 15 minutes.
# $1 the token's id; $2 the name of the node that an earlier attempt may have left, or nothing; its secret on stdin
# Source: Kubernetes' documentation, "Authenticating with Bootstrap Tokens": a token is a Secret with an expiration.
# `own_api` runs kubectl against this host's API server.
# Parameters: token_id delete_node
# Runs after: cluster/facts/with_own_api.sh
. ./cluster/facts/own_api.sh
read -r secret
[ -z "$2" ] || own_api delete node "$2" --ignore-not-found
own_api -n kube-system delete secret "bootstrap-token-$1" --ignore-not-found
own_api create -f - << END
apiVersion: v1
kind: Secret
metadata: {name: "bootstrap-token-$1", namespace: kube-system}
type: bootstrap.kubernetes.io/token
stringData:
  description: orchestrator node add
  token-id: "$1"
  token-secret: "$secret"
  expiration: "$(date -u -d '+15 minutes' +%Y-%m-%dT%H:%M:%SZ)"
  usage-bootstrap-authentication: "true"
  usage-bootstrap-signing: "true"
  auth-extra-groups: system:bootstrappers:kubeadm:default-node-token
END
