. ./cluster/facts/frame.sh
set -u
ask server sed -n 's/^ *server: *//p' /etc/kubernetes/kubelet.conf
heading end
