# `fetch_updates NAME=VERSION…` downloads packages.
# Every package is listed, so apt has nothing to resolve, and a dpkg lock or an interrupted installation does not matter.
. ./maintenance/nodes/updates/dnf_changes.sh
. ./maintenance/kubeadm/packages/apt/update.sh
. ./maintenance/nodes/updates/os_family.sh
fetch_updates() (
  umask 022
  if [ "$(os_family)" = dnf ]; then upgrade_with_dnf --refresh --downloadonly "$@"; exit; fi
  # A package that an interrupted dpkg has unpacked needs no download, and may no longer be in any repository.
  for item; do
    shift
    case $(dpkg-query -W -f='${db:Status-Status}=${Version}' "${item%%=*}" 2> /dev/null) in
      "unpacked=${item#*=}" | "half-configured=${item#*=}") ;;
      *) set -- "$@" "$item" ;;
    esac
  done
  [ $# != 0 ] || exit 0
  update && mkdir -p /var/cache/apt/archives && cd /var/cache/apt/archives && apt-get download -q "$@"
)
