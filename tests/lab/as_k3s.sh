# Lay a host of a cluster from scratch out like one of k3s: one unit, one program by that name, and k3s's files. The
# components are real, and run under other names. Source: k3s 1.35, `install.sh`, `cmd/k3s/main.go`, `pkg/etcd/etcd.go`.
# `flags_of` and `process_env_and_args` are the program's own.
data=/srv/k3s bin=/srv/k3s/data/0a1b2c/bin role=agent unit=k3s-agent
mkdir -p $bin $data/agent /etc/rancher/k3s; chmod 700 $data/agent
ln -s $data/data/0a1b2c $data/data/current
cp /bin/dash $bin/k3s
mv /var/lib/kubelet/ca.crt $data/agent/server-ca.crt
sed -i "s#/var/lib/kubelet/ca.crt#$data/agent/server-ca.crt#" /var/lib/kubelet/kubelet-config.yaml
version=$(kubelet --version | cut -d ' ' -f 2)+k3s1
main() { systemctl show "$1" -p MainPID --value; }
embed() {
  name=$1; shift
  mv "/usr/local/bin/$name" "$bin/inner-$name"
  echo "while :; do $bin/inner-$name $*; sleep 2; done &" >> $bin/run
}
units='kubelet kube-proxy'
if systemctl is-active -q etcd; then
  role=server unit=k3s db=$data/server/db/etcd units="$units kube-scheduler kube-controller-manager kube-apiserver"
  flags=$(process_env_and_args "$(main etcd)" | flags_of etcd)
  was() { echo "$flags" | sed -n "s/^$1=//p"; }
  [ -z "$(was config-file)" ] || flags=$(sed -E "s/^ *//; s/: '?/=/; s/'$//" "$(was config-file)" | sort -u)
  mkdir -p $db $data/server/cred
  tls="  cert-file: $(was cert-file)
  client-cert-auth: true
  key-file: $(was key-file)
  trusted-ca-file: $(was trusted-ca-file)"
  cat > $db/config << END
advertise-client-urls: $(was advertise-client-urls)
client-transport-security:
$tls
data-dir: $db
election-timeout: 5000
heartbeat-interval: 500
initial-advertise-peer-urls: $(was initial-advertise-peer-urls)
listen-client-urls: $(was listen-client-urls)
listen-metrics-urls: http://127.0.0.1:2381
listen-peer-urls: https://127.0.0.1:2380,$(was listen-peer-urls)
log-outputs:
- stderr
name: $(uname -n)-7296c9ba
peer-transport-security:
$tls
END
  sed 's#https://[0-9.]*:6443#https://127.0.0.1:6443#' /root/.kube/config > $data/server/cred/admin.kubeconfig
  rm -r /root/.kube /usr/local/bin/etcdctl /usr/local/bin/etcdutl
  mv /usr/local/bin/kubectl $bin/
  embed etcd --config-file=$db/config
fi
for name in $units; do
  embed "$name" "$(tr '\0' '\n' < "/proc/$(main "$name")/cmdline" | sed 1d | tr '\n' ' ')" "--version=$version"
done
echo wait >> $bin/run
printf '#!/bin/sh\nexec %s/k3s %s/run\n' $bin $bin > /usr/local/bin/k3s; chmod 755 /usr/local/bin/k3s
cat > /etc/systemd/system/$unit.service << END
[Unit]
After=containerd.service
[Install]
WantedBy=multi-user.target
[Service]
Slice=kubelet.slice
Restart=always
TimeoutStopSec=3
ExecStart=/usr/local/bin/k3s \\
    $role
END
mv /etc/systemd/system/kubelet.service.d /etc/systemd/system/$unit.service.d
find /etc/systemd/system/$unit.service.d -type f ! -name in-a-container.conf -delete
if [ $role = server ]; then units="$units etcd"; fi
systemctl disable -q $units
systemctl kill --signal=KILL $units; systemctl stop $units; systemctl reset-failed
if [ $role = server ]; then mv "$(was data-dir)/member" $db/; fi
for name in $units; do rm -rf "/etc/systemd/system/$name.service" "/etc/systemd/system/$name.service.d"; done
systemctl daemon-reload
systemctl enable -q --now $unit
