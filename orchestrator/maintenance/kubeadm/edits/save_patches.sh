# Replace a directory with the files of the tar archive on standard input.
# Parameters: directory
set -eu
directory=$1
umask 077
rm -rf -- "$directory.new"
mkdir -p -- "$directory.new"
tar -x -m -o -f - -C "$directory.new"
rm -rf -- "$directory"
mv -- "$directory.new" "$directory"
sync -f -- "$directory"
