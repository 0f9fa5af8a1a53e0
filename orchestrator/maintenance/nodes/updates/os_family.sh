# `os_family` prints apt, dnf, or nothing for systems with another package manager, or none.
# Source: os-release(5): ID, and ID_LIKE for derivatives. ostree(1): a system whose packages are one image.
os_family() (
  ID='' ID_LIKE=''
  . /etc/os-release
  if [ -e /run/ostree-booted ]; then exit; fi
  case " $ID $ID_LIKE " in
    *" debian "* | *" ubuntu "*) command -v apt-get > /dev/null && echo apt ;;
    *" rhel "* | *" fedora "* | *" centos "*) command -v dnf > /dev/null && echo dnf ;;
  esac
  exit 0
)
