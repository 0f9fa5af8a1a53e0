# `receive_binary NAME` stores standard input at `$new`, until the script exits.
# It sets `$new` to a path in `$dir`, the directory that `make_temp_dir` creates.
. ./cluster/facts/temp_dir.sh
receive_binary() {
  make_temp_dir
  new=$dir/new/usr/bin/$1
  mkdir -p "${new%/*}" && cat > "$new" && chmod 755 "$new" || exit
}
