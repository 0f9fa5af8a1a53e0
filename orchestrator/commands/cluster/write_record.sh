# Replace a file with standard input, and sync it to disk: the power may be cut soon.
# Parameters: file
umask 077
mkdir -p "${1%/*}" && cat > "$1.new" && sync -d "$1.new" && mv "$1.new" "$1" && sync -d "${1%/*}" \
  || { rm -f "$1.new"; exit 1; }
