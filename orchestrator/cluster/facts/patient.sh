# `retry_while_locked COMMAND…` runs a package manager, and waits up to 300 s while another process locks
# what the command needs.
# Source: apt.conf(5): DPkg::Lock::Timeout covers only the lock of dpkg that apt takes itself. rpm, `lib/rpmlock.c`:
# without a terminal it does not wait.
retry_while_locked() {
  n=0
  while :; do
    said=$("$@" 2>&1) && rc=0 || rc=$?
    echo "$said"
    case $said in
      *apt/lists/lock* | *archives/lock* | *"locked by another process"* | *"transaction lock"*) n=$((n + 5)) ;;
      *) return "$rc" ;;
    esac
    [ "$rc" != 0 ] && [ "$n" -lt 300 ] || return "$rc"
    sleep 5
  done
}
