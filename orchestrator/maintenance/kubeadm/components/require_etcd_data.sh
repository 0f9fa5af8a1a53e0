# `require_etcd_data DIRECTORY` exits unless the directory may be moved or deleted as etcd's data: it contains `member`,
# perhaps renamed by hand, or nothing that matters. `Place.foreign_entries` applies the same rule before a run starts.
# Source: etcd, `server/storage/datadir`: all of a member's files are in `member`.
require_etcd_data() {
  for data_entry in "$1"/member*; do [ ! -e "$data_entry" ] || return 0; done
  for data_entry in "$1"/*; do
    # `moved` is a mark of ours.
    case ${data_entry##*/} in lost+found | moved) continue ;; esac
    if [ -e "$data_entry" ]; then
      echo "$1 does not look like etcd's data directory: it contains ${data_entry##*/}, but no member directory" >&2
      exit 7
    fi
  done
}
