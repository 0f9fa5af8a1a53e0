#!/bin/sh
# The install.sh of an offline bundle. It needs Python, but neither pip nor Debian's python3-venv.
set -eu
# Other users must be able to run an installation in /usr/local.
umask 022
commands="orchestrator kubectl-orchestrator kubectl_complete-orchestrator"

usage() {
  cat << 'END'
Usage: [PYTHON=/path/to/python3] sh install.sh [PREFIX]

Installs or updates orchestrator in PREFIX/lib/kubectl-orchestrator, and links
its commands into PREFIX/bin. The default PREFIX is ~/.local.
END
}

stop() {
  printf 'error: %s\nhint: %s\n' "$1" "$2" >&2
  exit 2
}

verify_checksums() (
  cd "$bundle"
  if command -v sha256sum > /dev/null; then
    sha256sum -c SHA256SUMS
  else
    shasum -a 256 -c SHA256SUMS
  fi
)

# Prints the interpreter's path if its version is supported. For a virtual environment, that is its base interpreter,
# because the environment may be the one that this script replaces.
supported_python() {
  "$1" -I -c '
import sys
if "%d.%d" % sys.version_info[:2] not in sys.argv[1].split():
    sys.exit(1)
print(sys._base_executable)' "$pythons" 2> /dev/null
}

find_python() {
  if [ -n "${PYTHON:-}" ]; then
    supported_python "$PYTHON"
    return
  fi
  for version in 3 $pythons; do
    supported_python "python$version" && return
  done
}

create_venv() {
  "$python" -I -m venv --clear --without-pip "$1"
}

# install_into VENV [PIP_FLAG...]: runs pip from its wheel, without the host's pip.conf, PIP_* and PYTHONPATH.
install_into() {
  directory=$1
  shift
  # The checksums list the right pip even if this bundle was extracted over another one.
  pip_wheel=$bundle/$(grep -o 'wheels/pip-.*' "$bundle/SHA256SUMS")
  PIP_CONFIG_FILE=/dev/null "$directory/bin/python" -I "$pip_wheel/pip" --isolated install --quiet --no-cache-dir \
    --no-index --find-links "$bundle/wheels" --require-hashes --requirement "$bundle/requirements.txt" "$@"
}

if [ $# = 0 ] && [ -z "${HOME:-}" ]; then
  stop "HOME is not set, so there is no default prefix" "choose a prefix: sh '$0' /usr/local"
fi
prefix=${1-$HOME/.local}
case $prefix in
  -h | --help) usage; exit 0 ;;
  '' | -*) usage >&2; exit 2 ;;
  /*) ;;
  *) prefix=$PWD/$prefix ;;
esac
[ $# -le 1 ] || { usage >&2; exit 2; }
prefix=${prefix%/}
venv=$prefix/lib/kubectl-orchestrator
bundle=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)

if ! report=$(verify_checksums 2>&1); then
  printf '%s\n' "$report" | grep -v ': OK$' >&2
  stop "the bundle is damaged or incomplete" "copy and extract the archive again"
fi
pythons='' platform=''
# shellcheck source=/dev/null
. "$bundle/bundle.env"
python=$(find_python) ||
  stop "${PYTHON:-python3} is missing, or is not a supported Python ($pythons)" \
    "PYTHON=/path/to/python${pythons%% *} sh '$0' '$prefix'"

for name in $commands; do
  link=$prefix/bin/$name
  [ -e "$link" ] || continue
  case $(readlink "$link") in
    */lib/kubectl-orchestrator/bin/"$name") ;;
    *) stop "$link belongs to another installation" "uninstall that, or choose another prefix: sh '$0' PREFIX" ;;
  esac
done

# The dry run keeps a bundle for another platform from replacing a working installation.
scratch=''
trap 'rm -rf "$scratch"' EXIT
trap 'exit 130' HUP INT TERM
{ scratch=$(mktemp -d) && create_venv "$scratch"; } ||
  stop "cannot create a temporary virtual environment; nothing was changed" \
    "fix the error above, or set TMPDIR to a directory with free space"
install_into "$scratch" --dry-run ||
  stop "cannot install with $python on $(uname -sm); nothing was changed" \
    "this bundle needs $platform, and CPython with the GIL"

if ! mkdir -p "$venv" "$prefix/bin" || [ ! -w "$venv" ] || [ ! -w "$prefix/bin" ]; then
  stop "cannot write to $prefix" "use sudo, or choose another prefix: sh '$0' PREFIX"
fi
echo "Installing into $venv with $python" >&2
# Compiling takes most of pip's time, but other users cannot write the bytecode cache of a shared installation.
case $prefix in
  "${HOME:-/root}"/*) compile=--no-compile ;;
  *) compile=--compile ;;
esac
{ create_venv "$venv" && install_into "$venv" "$compile"; } ||
  stop "the installation is incomplete" "fix the error above, and run this script again"
installed=$("$venv/bin/orchestrator" --version) ||
  stop "the installed command does not start" "if $prefix is mounted noexec, choose another prefix: sh '$0' PREFIX"
for name in $commands; do
  ln -sf "$venv/bin/$name" "$prefix/bin/$name"
done

echo "Installed $installed"
if [ "$(command -v orchestrator)" != "$prefix/bin/orchestrator" ]; then
  echo "To use it, run: export PATH=\"$prefix/bin:\$PATH\""
fi
