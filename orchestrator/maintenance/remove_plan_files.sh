# Remove the directory of a plan, and its parent if that is then empty.
# Parameters: directory
rm -rf -- "$1" || exit; rmdir -- "${1%/*}" 2> /dev/null || true
