# $1 the revision to hash; $2 … prefixes to count
. ./maintenance/backups/drill/serve_etcd.sh
revision=$1; shift
head status; ask_it endpoint status -w json 2> /dev/null | body
head hash; ask_it endpoint hashkv --rev="$revision" -w json 2> /dev/null | body
count() { ask_it get "$@" --count-only --write-out=fields 2> /dev/null | sed -n 's/^"Count" : //p'; }
head count all; count "" --from-key | body
for prefix in "$@"; do head count "$prefix"; count "$prefix" --prefix | body; done
head ended; clock | body
