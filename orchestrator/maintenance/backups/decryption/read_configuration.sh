# Print an EncryptionConfiguration without its secrets. $1 its path; $2 a salt; $3 … the words that may leave the host.
# Every other word becomes `hiddenN`, and only punctuation and white space stay. So no way of writing a secret in YAML
# or JSON can reveal it, not even a comment. The salted digest shows which hosts have the same file.
. ./cluster/facts/frame.sh
set -u
file=$1 salt=$2; shift 2
[ -f "$file" ] && [ -r "$file" ] || { heading missing; exit 0; }
heading digest; { echo "$salt"; cat -- "$file"; } | sha256sum | body
heading configuration
# Drop the byte order mark and comment lines, then mask each word. Equal words get the same number. \047 is a quote.
LC_ALL=C awk -v allowed="$*" '
  BEGIN { count = split(allowed, words, " "); for (i = 1; i <= count; i++) shown[words[i]] = words[i] }
  NR == 1 { sub(/^\357\273\277/, "") }
  /^[ \t]*#/ { next }
  {
    rest = $0; line = ""
    while (match(rest, /[^][ \t\r{},:"\047#*&|<>.!-]+/)) {
      word = substr(rest, RSTART, RLENGTH)
      if (!(word in shown)) shown[word] = "hidden" (++hidden)
      line = line substr(rest, 1, RSTART - 1) shown[word]
      rest = substr(rest, RSTART + RLENGTH)
    }
    print line rest
  }' < "$file" | body
