# $1 an image; $2 the binary in it; $3 … names of flags, such as --v, or one gate each: --feature-gates=A=true
# Prints the binary's help, and the flags that it rejects; nothing if the image cannot be mounted.
# The help cannot answer that: it omits deprecated flags and stable gates, and may mention those that are gone.
# Source: runs of 1.31.4, 1.34.3 and etcd 3.6.5: an unknown flag is an error even with --help, a gate even with --version.
. ./at_exit.sh
. ./cluster/facts/frame.sh
. ./maintenance/etcd/mount_image.sh
set -u
at_exit unmount_images
# mount_image sets $mount, which is empty if it fails. heading and body (frame.sh) print a named section.
mount_image "$1"
binary=$mount/usr/local/bin/$2
[ -n "$mount" ] && [ -x "$binary" ] || exit 0
shift 2
heading help; "$binary" --help 2>&1 | body
for flag; do
  case $flag in
    --feature-gates=*) "$binary" "$flag" --version 2>&1 | grep -q 'unrecognized feature gate' ;;
    *) "$binary" "$flag=" --help 2>&1 | grep -q -E 'unknown flag|flag provided but not defined' ;;
  esac && heading unknown "$flag"
done
exit 0
