. ./cluster/facts/frame.sh
ask server sed -n 's/^ *server: *//p' /etc/kubernetes/kubelet.conf
head end
