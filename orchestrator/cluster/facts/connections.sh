# Requests that need only bash and coreutils. Each function prints why its request failed, and nothing if it succeeded.
# Further arguments are a command that runs the request, such as nsenter.

# `tcp_error ADDRESS PORT SECONDS`
tcp_error() (
  address=$1 port=$2 seconds=$3; shift 3
  output=$("$@" env LC_ALL=C timeout "$seconds" bash -c ': < "/dev/tcp/$1/$2"' bash "$address" "$port" 2>&1) && exit
  echo "$output" | sed -n '1s/^bash: connect: //p' | grep . || echo "no response in ${seconds}s"
)
# `dns_error ADDRESS PORT NAME` sends one query over UDP. An empty name is the root zone.
# Source: RFC 1035, 4.1: a header with one question, its labels, type A and class IN. The response code is in byte 4.
# dd sends the query as one datagram, because bash may flush its output at a byte that looks like a newline.
dns_error() (
  address=$1 port=$2 name=$3; shift 3
  query='\022\064\001\000\000\001\000\000\000\000\000\000'
  for label in $(echo "$name" | tr . ' '); do query=$query$(printf '\\%03o%s' "${#label}" "$label"); done
  exchange='exec 3<> "/dev/udp/$1/$2" && printf "$3" | dd bs=512 iflag=fullblock >&3 && dd bs=512 count=1 <&3'
  flags=$("$@" timeout 1 bash -c "$exchange" bash "$address" "$port" "$query"'\000\000\001\000\001' 2> /dev/null |
    od -An -tu1 -j3 -N1 2> /dev/null)
  [ -n "$flags" ] || { echo "no response over UDP"; exit; }
  case $((flags % 16)) in
    0) ;;
    2) echo SERVFAIL ;;
    3) echo NXDOMAIN ;;
    *) echo "response code $((flags % 16))" ;;
  esac
)
