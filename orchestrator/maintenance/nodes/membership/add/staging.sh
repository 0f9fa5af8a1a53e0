# `make_staging_dir` creates `$dir` for the files that go to a new node. It is in memory, because some are secret.
# Call `check_staged_files` before packing them: if no space is left, some of them may be truncated.
. ./at_exit.sh
make_staging_dir() {
  dir=$(mktemp -d /run/orchestrator.XXXXXX) || exit 1
  at_exit 'rm -rf -- "$dir"'
}
check_staged_files() {
  echo > "$dir/space" 2> /dev/null || { echo "/run is full: free some space, then resume" >&2; exit 1; }
  rm -- "$dir/space"
}
