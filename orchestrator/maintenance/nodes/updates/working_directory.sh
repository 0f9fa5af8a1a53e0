# Print the checksums of the files for the user's command, and where its program is.
# Parameters: directory program
. ./cluster/facts/frame.sh
if [ -d "$1" ]; then ask files find "$1" -maxdepth 1 -type f -exec sha256sum {} +; fi
PATH=$PATH:/usr/local/sbin:/usr/local/bin
ask program command -v "$2"
