# `detour PORT SERVICE PEER` sends new connections for this host's API server to PEER, which is `ADDRESS:PORT`.
# `end_detour` stops that. An API server closes its port as soon as it is told to stop, and load balancers and kube-proxy
# keep sending it clients until they notice.
# SERVICE is the address of the Service `kubernetes`: for pods of this host, kube-proxy's rule would be the only one that
# applies. Root's processes on this host are not redirected, because they expect this host's certificate.
# Source: iptables-extensions(8): only the first packet of a connection passes the nat table, so open connections stay as
# they are, at the beginning and at the end.
chain=ORCHESTRATOR-DETOUR
end_detour() {
  for iptables in iptables ip6tables; do
    for hook in nat/PREROUTING nat/OUTPUT nat/POSTROUTING filter/FORWARD; do
      set -- "$iptables" -w -t "${hook%/*}"
      while "$@" -D "${hook#*/}" -j "$chain-$(hook_suffix "$hook")"; do :; done
      "$@" -F "$chain-$(hook_suffix "$hook")" && "$@" -X "$chain-$(hook_suffix "$hook")"
    done
  done 2> /dev/null
  true
}
# A hook is `TABLE/CHAIN`. Each gets a chain of ours, whose name ends with the first four letters of CHAIN.
hook_suffix() { printf '%.4s' "${1#*/}"; }
# `rule HOOK ARGUMENTS…` appends a TCP rule to our chain, and creates that first if needed. `detour` sets `$iptables`.
rule() {
  hook=$1 own=$chain-$(hook_suffix "$1"); shift
  if "$iptables" -w -t "${hook%/*}" -N "$own" 2> /dev/null; then
    "$iptables" -w -t "${hook%/*}" -I "${hook#*/}" -j "$own" || return
  fi
  "$iptables" -w -t "${hook%/*}" -A "$own" -p tcp "$@"
}
detour() {
  case $3 in \[*) iptables=ip6tables loopback=::1 ;; *) iptables=iptables loopback=127.0.0.0/8 ;; esac
  to=$(echo "${3%:*}" | tr -d '[]')
  rule filter/FORWARD -m conntrack --ctstate DNAT --ctreplsrc "$to" --ctreplsrcport "${3##*:}" -j ACCEPT &&
    rule nat/POSTROUTING -d "$to" --dport "${3##*:}" -m conntrack --ctstate DNAT -j MASQUERADE &&
    rule nat/PREROUTING -m addrtype --dst-type LOCAL --dport "$1" -j DNAT --to-destination "$3" || return
  # The remaining rules are optional: their failure is ignored.
  [ -z "$2" ] || for from in nat/PREROUTING nat/OUTPUT; do
    rule "$from" -d "$2" --dport 443 -j DNAT --to-destination "$3"
  done
  rule nat/OUTPUT ! -d "$loopback" -m addrtype --dst-type LOCAL --dport "$1" -m owner ! --uid-owner 0 \
    -j DNAT --to-destination "$3"
  true
}
