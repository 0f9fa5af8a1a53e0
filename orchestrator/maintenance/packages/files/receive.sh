# $1 the name of a binary, which comes on standard input. It is at "$new" until the script exits.
. ./cluster/facts/temp_dir.sh
new=$dir/new/usr/bin/$1
mkdir -p "${new%/*}" && cat > "$new" && chmod 755 "$new" || exit
shift
