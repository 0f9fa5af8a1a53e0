# setup-venv.sh PYTHON VENV REQUIREMENTS: makes the virtual environment, with locked dependencies.
set -eu
python=$1
venv=$2
requirements=$3
stop() { printf 'error: %s. hint: %s\n' "$1" "$2" >&2; exit 2; }
command -v "$python" > /dev/null || stop "$python is missing" "install Python 3.15 or later, or pass PYTHON=/path/to/python3"
is_supported() { "$1" -c 'import sys; sys.exit(sys.version_info < (3, 15))' 2> /dev/null; }
is_supported "$python" || stop "$("$python" --version) is too old" "pass PYTHON=/path/to/python3.15 or later"
"$python" -c 'import ensurepip, venv' 2> /dev/null ||
  stop "Python has no venv module" "on Debian and Ubuntu, run: sudo apt-get install python3.15-venv"
echo "installing the Python dependencies" >&2
# An interrupted run can leave an environment without pip.
[ -x "$venv/bin/pip" ] && is_supported "$venv/bin/python" || "$python" -m venv --clear "$venv"
log=$venv/pip.log
# Nothing is written outside the checkout and the lab's cache.
export PIP_CACHE_DIR=${PIP_CACHE_DIR:-$venv/pip-cache}
# Compiled when they are first used: most modules never are.
install() { "$venv/bin/pip" install -q --disable-pip-version-check --retries 1 --no-compile "$@" > "$log" 2>&1; }
install --require-hashes -r "$requirements" &&
  install --no-deps --no-build-isolation -e . || {
  cause=$(grep -E 'ERROR|Errno' "$log" | tail -n 1)
  stop "pip cannot install the dependencies: ${cause#ERROR: }" "see $log; check the network and the free space (df -h .)"
}
