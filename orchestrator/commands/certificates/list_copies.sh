# The certificates in Secrets and ConfigMaps, except those that a replacement updates itself. No key leaves the host.
# Each certificate is printed once, in base64 and with a number. Each copy of it has that number and its object.
# Runs after: cluster/facts/with_own_api.sh
. ./commands/certificates/ask_cluster.sh
set -u
# `values KIND DECODE SELECTOR` prints a line for each object, and a quoted line for each of its values.
# kubectl's errors are not shown: those of a template quote the objects.
values() {
  rows "object {{.metadata.namespace}}/$1/{{.metadata.name}}{{range .data}}{{\"\\n\"}}{{. $2 | printf \"%q\"}}{{end}}" \
    "$1" -A --field-selector "$3" 2> /dev/null || printf '\nunread %s\n' "$1"
}
# A certificate in PEM, and in base64 as a kubeconfig has it. The first cannot extend into a key, which begins with
# dashes.
pem='-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\\ ]+-----END CERTIFICATE-----'
encoded='LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0t[A-Za-z0-9+/=]+'
{
  values Secret '| base64decode' 'type!=kubernetes.io/service-account-token,type!=helm.sh/release.v1'
  values ConfigMap '' 'metadata.name!=kube-root-ca.crt'
} | LC_ALL=C grep -a -o -E -e '^(object|unread) [^ ]+$' -e "$pem" -e "$encoded" | while read -r match; do
  case $match in
    LS0t*) printf '%s' "$match" | base64 -d 2> /dev/null | tr -d '\r\n' | LC_ALL=C grep -a -o -E -e "$pem" ;;
    *) printf '%s\n' "$match" ;;
  esac
done | awk '
  # Each line is an object, a kind that could not be read, or a certificate of the latest object.
  $1 == "object" { object = $2; next }
  $1 == "unread" { print "@@unread " $2; next }
  {
    # Keep only the base64 text, without the PEM markers and escaped whitespace.
    gsub(/-----[A-Z ]*-----|\\+[nrt]|[\\ ]/, "")
    if ($0 == "") next
    if (!($0 in number)) { number[$0] = ++count; print "@@certificate " count " " $0 }
    print "@@copy " number[$0] " " object
  }'
