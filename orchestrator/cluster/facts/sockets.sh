# `listens PORT` is true if a process listens on that TCP port. Source: proc(5): ports are in hex, and 0A means LISTEN.
listens() { grep -q -s -i ":$(printf %04x "$1") [0-9A-F]*:0000 0A " /proc/net/tcp /proc/net/tcp6; }
# `close_sockets FILTER…` does nothing without `ss`, or if the kernel cannot close sockets. Source: ss(8), -K.
close_sockets() { ss -K -H -t -n state established "$@" > /dev/null 2>&1 || true; }
