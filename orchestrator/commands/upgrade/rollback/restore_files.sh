# Replace files atomically with their copies below one directory, and keep the replaced ones below another.
# Parameters: copies replaced files...
set -eu
copies=$1 replaced=$2; shift 2
umask 077
install_copy() { cp -p -- "$1" "$2.new"; sync -d -- "$2.new"; mv -f -- "$2.new" "$2"; }
for file; do
  if [ -f "$file" ] && [ ! -f "$replaced$file" ]; then
    mkdir -p -- "$replaced${file%/*}"
    install_copy "$file" "$replaced$file"
  fi
  install_copy "$copies$file" "$(readlink -f -- "$file")"
done
