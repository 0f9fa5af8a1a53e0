# `package_of FILE` prints the name of the package that owns a file, or nothing.
. ./maintenance/nodes/updates/os_family.sh
package_of() {
  case $(os_family) in
    apt) dpkg-query -S "$(readlink -f "$1")" | cut -d : -f 1 ;;
    dnf) rpm -q --qf '=%{NAME}\n' -f "$(readlink -f "$1")" | sed -n '1s/^=//p' ;;
  esac 2> /dev/null
}
