# Create the directory for staged binaries, which services that do not run as root can read.
# Parameters: directory
umask 022; mkdir -p -- "$1"
