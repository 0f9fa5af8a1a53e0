# Turns a node of the lab into a bare machine: no Kubernetes, no container runtime, no network plugins. What a
# container needs to be a machine stays, and so do the container images, which a real machine would fetch.
export DEBIAN_FRONTEND=noninteractive
systemctl disable --now kubelet containerd 2> /dev/null
if command -v dnf > /dev/null; then
  rpm --erase kubeadm kubectl kubelet kubernetes-cni containerd.io
  rm -rf /etc/yum.repos.d/kubernetes.repo /etc/yum.repos.d/docker-ce.repo /etc/sysconfig/kubelet* /usr/lib/cni
else
  apt-get update -q
  dpkg --purge --force-hold kubeadm kubectl kubelet # a node without packages has none
  apt-get purge -y -q --allow-change-held-packages containerd runc containernetworking-plugins
  rm -f /usr/bin/kubeadm /usr/bin/kubectl /usr/bin/kubelet
fi
cd /etc/systemd/system || exit
rm -rf containerd.service kubelet.service kubelet.service.d/10-kubeadm.conf /etc/containerd /etc/crictl.yaml /opt/cni \
  /etc/cni /etc/default/kubelet /etc/sysctl.d/10-network-magic.conf /kind/version

# Debian's containerd asks for limits that a container may not set, and runc for scores.
mkdir -p containerd.service.d /usr/local/lib/lab
cat > containerd.service.d/lab.conf <<'UNIT'
[Service]
Environment=PATH=/usr/local/lib/lab:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin
LimitNPROC=
LimitCORE=
LimitNOFILE=
OOMScoreAdjust=0
UNIT
cat > /usr/local/lib/lab/runc <<'RUNC'
#!/bin/sh
# runc, which leaves a process the score that it has where a lower one is asked for.
set -e
before=
for word; do
  case $before in
    --bundle) file=$word/config.json ;;
    --process) file=$word ;;
    *) file= ;;
  esac
  if [ -n "$file" ]; then
    jq --argjson own "$(cat /proc/self/oom_score_adj)" \
      '(.process? // .) |= if .oomScoreAdj then .oomScoreAdj |= ([., $own] | max) else . end' "$file" > "$file.new"
    mv "$file.new" "$file"
  fi
  before=$word
done
exec /usr/sbin/runc "$@"
RUNC
chmod 755 /usr/local/lib/lab/runc

# A cluster's network plugin comes with its DaemonSet as soon as a machine joins. Without Flannel, it comes with the
# kubelet's credentials.
[ -e /etc/lab/10-lab.conflist ] || exec systemctl daemon-reload
cat > pod-network.path <<'UNIT'
[Path]
PathChanged=/etc/kubernetes/kubelet.conf

[Install]
WantedBy=multi-user.target
UNIT
cat > pod-network.service <<'UNIT'
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'test ! -e /etc/kubernetes/kubelet.conf || install -D -m 644 -t /etc/cni/net.d /etc/lab/10-lab.conflist'
UNIT
systemctl daemon-reload
systemctl enable --now pod-network.path
