# `listens PORT` is true if a process listens on that TCP port. Source: proc(5): ports are in hex, and 0A means LISTEN.
listeners() { grep -h -s -i ":$(printf %04x "$1") [0-9A-F]*:0000 0A " /proc/net/tcp /proc/net/tcp6 || true; }
listens() { [ -n "$(listeners "$1")" ]; }
# `process_listens PORT PROCESS…` is true if one of these does. A load balancer may use the port on another address.
process_listens() (
  inodes=$(listeners "$1" | awk '{ print $10 }')
  shift
  for process; do
    for inode in $inodes; do
      [ -z "$(find "/proc/$process/fd/" -lname "socket:\\[$inode\\]" 2> /dev/null)" ] || return 0
    done
  done
  false
)
# `close_sockets FILTER…` does nothing without `ss`, or if the kernel cannot close sockets. Source: ss(8), -K.
close_sockets() { ss -K -H -t -n state established "$@" > /dev/null 2>&1 || true; }
