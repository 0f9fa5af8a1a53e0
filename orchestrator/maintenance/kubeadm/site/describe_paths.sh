# $@ paths. For each one that exists, print the entries of a directory, and the checksums of the small files in it.
# Also print which of these files are shared with other hosts or programs.
. ./cluster/facts/frame.sh
set -u

# `is_shared DIRECTORY`: it is on a network file system, or a link in /etc/kubernetes leads out of there.
# Source: coreutils, `stat.c`, for the names of the types. GlusterFS, sshfs and virtiofs appear as FUSE.
is_shared() {
  case $(stat -f -c %T -- "$1/") in
    nfs* | cifs | smb* | ceph | fuse* | v9fs | gfs* | ocfs2 | lustre | gpfs | *afs) return 0 ;;
  esac
  case $1/ in /etc/kubernetes/*) ;; *) return 1 ;; esac
  case $(readlink -f -- "$1")/ in "$(readlink -f /etc/kubernetes)"/*) return 1 ;; esac
}

for path; do
  [ -e "$path" ] || continue
  heading path "$path"
  files=$(find -H "$path" -maxdepth 3 -type f -size -1025k 2> /dev/null | head -n 200)
  printf %s "$files" | tr '\n' '\0' | xargs -0 -r sha256sum | body
  heading shared
  printf '%s\n' "$files" | while IFS= read -r file; do
    if [ -n "$file" ] && is_shared "${file%/*}"; then printf '%s\n' "$file"; fi
  done | body
  [ ! -d "$path" ] || { heading directory "$path"; find -H "$path" -mindepth 1 -maxdepth 1 | head -n 20 | body; }
done
heading end
