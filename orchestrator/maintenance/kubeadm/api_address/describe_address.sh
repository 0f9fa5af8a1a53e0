# Print the API's addresses, this host's addresses, and the virtual IPs that its kube-vip or keepalived manages.
# $@ URLs of the API, besides the one in admin.conf
# keepalived's configuration and kube-vip's environment may contain passwords, so only parts of them are printed.
. ./cluster/facts/frame.sh
. ./cluster/facts/kubeconfig.sh
. ./cluster/facts/processes.sh
. ./maintenance/kubeadm/api_address/keepalived.sh
set -u
resolve() { getent ahosts "$1" | cut -d ' ' -f 1 | sort -u; }
for url in "$(kubeconfig_value /etc/kubernetes/admin.conf server)" "$@"; do
  [ -n "$url" ] || continue
  # Reduce the URL to its host, without the brackets of an IPv6 address.
  name=${url#*://}; name=${name%%/*}
  case $name in \[*) name=${name#?}; name=${name%]*} ;; *) name=${name%:*} ;; esac
  heading endpoint "$url" "$name"; resolve "$name" 2> /dev/null | body
done
ask addresses ip -o address show
ask links ip -o link show
heading connected; ss -H -t -n state established 2> /dev/null | awk '{ print $3 }' | sed 's/:[0-9]*$//' | sort -u | body
# kube-vip gets its address from a variable or a flag. `programs` prints the PIDs of a binary.
for process in $(programs kube-vip); do
  heading kube-vip
  { lines_of "$process" environ; for flag in address vip; do echo "address=$(argument "$process" "$flag")"; done; } |
    grep -E '^(vip_)?address=.' | body
done
# Load balancers in pods are left out, because a drain or a new kubelet may restart them.
for process in $(services haproxy; services nginx; services envoy); do
  heading balancer; ss -H -l -t -n -p 2> /dev/null | grep -F "pid=$process," | awk '{ print $4 }' | body
done
ask unit systemctl is-active keepalived
ask enabled systemctl is-enabled keepalived
# Empty sections as flags: a handover has set a timer that will start keepalived; a keepalived process exists.
! has_timer 2> /dev/null || heading timer
[ -z "$(programs keepalived)" ] || heading keepalived
# Split the configuration into one token per line, without comments and passwords. Keep only IP addresses, closing
# braces, and the keywords that facts.py reads. `priority 100` becomes `priority=100`, and likewise for `weight` and `state`.
# Source: keepalived.conf(5): `#` and `!` begin comments.
heading keepalived-words
find -L /etc/keepalived -type f -name '*.conf' -exec cat {} + 2> /dev/null |
  sed -e 's/[#!].*//' -e 's/auth_pass[[:space:]]*[^[:space:]]*//' -e 's/}/ } /g' |
  sed -E 's/(priority|weight|state)[[:space:]]+/\1=/g' | tr -s ' \t\r{/' '\n' |
  grep -x -E -e '[0-9a-fA-F]*[.:][0-9a-fA-F.:]+|[}]|virtual_ipaddress.*|nopreempt|track_(script|process|file)' \
    -e 'vrrp_(script|instance)|state=MASTER|(priority|weight)=-?[0-9]+' | body
heading end
