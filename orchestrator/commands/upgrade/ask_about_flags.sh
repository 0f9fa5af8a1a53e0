# $1 an image; $2 the binary in it; $3 … names of flags, such as --v
# Prints the binary's help, and the flags that it rejects; nothing if the image cannot be mounted.
# Source: pflag and Go's flag package: the help omits deprecated flags, and an unknown flag is an error even with --help.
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
usage=$("$binary" --help 2>&1)
heading help; printf '%s\n' "$usage" | body
for flag; do
  case $usage in *" $flag "*) continue ;; esac
  if "$binary" "$flag=" --help 2>&1 | grep -q -E 'unknown flag|flag provided but not defined'; then heading unknown "$flag"; fi
done
