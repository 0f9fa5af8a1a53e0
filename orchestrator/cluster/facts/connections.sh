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
# `packet_error ADDRESS PORT BYTES` sends one IP packet of this size: zeros, which are a DNS query without a question.
# Any response proves that it has arrived, and so does the refusal of a closed port.
# Source: RFC 791, RFC 8200 and RFC 768: the headers have 28 bytes, or 48 with IPv6. udp(7): an ICMP "port unreachable"
# fails the next read. miekg/dns, `DefaultMsgAcceptFunc`: CoreDNS responds with FORMERR at once, without its upstream.
packet_error() (
  address=$1 port=$2 bytes=$3; shift 3
  case $address in *:*) payload=$((bytes - 48)) ;; *) payload=$((bytes - 28)) ;; esac
  exchange='exec 3<> "/dev/udp/$1/$2" && dd if=/dev/zero bs="$3" count=1 >&3 && dd bs=512 count=1 <&3 > /dev/null'
  output=$("$@" timeout 1 env LC_ALL=C bash -c "$exchange" bash "$address" "$port" "$payload" 2>&1) && exit
  case $output in *"Connection refused"*) ;; *) echo "no response to a packet of $bytes bytes" ;; esac
)
# `large_packet_error ADDRESS PORT BYTES` tries three times, because a router may ask for fragments after the first.
# It prints `unreachable` if a small packet gets no response either, so that the size is not the cause.
large_packet_error() (
  address=$1 port=$2 bytes=$3; shift 3
  [ -n "$(packet_error "$address" "$port" "$bytes" "$@")" ] || exit 0
  [ -z "$(packet_error "$address" "$port" 100 "$@")" ] || { echo unreachable; exit; }
  [ -z "$(packet_error "$address" "$port" "$bytes" "$@")" ] || packet_error "$address" "$port" "$bytes" "$@"
)
