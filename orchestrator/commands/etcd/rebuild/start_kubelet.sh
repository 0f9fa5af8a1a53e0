. ./commands/etcd/rebuild/machine.sh
own "$mark"
systemctl daemon-reload
systemctl enable --quiet kubelet
systemctl restart kubelet
