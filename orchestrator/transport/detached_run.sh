# Run a detached command at most once, and store its output and exit status. `detached.py` describes the files.
# $1 the command's directory; $2 its timeout in seconds; $3 … the command
cd "$1" || exit 1
umask 077
: "${HOME:=/root}"; export HOME
# The disk may fill up while the command runs, so `rc.PID` reserves a block for its exit status.
# Only one process can create the hard link `started`. Source: link(2), EEXIST.
# It holds this process's ID, its start time (field 22 of `stat`), and the boot ID.
echo > "rc.$$" \
  && echo "$$ $(cut -d' ' -f22 /proc/$$/stat) $(cat /proc/sys/kernel/random/boot_id)" > "started.$$" \
  && ln "started.$$" started 2> /dev/null
claimed=$?
rm -f "started.$$"
[ "$claimed" = 0 ] || { rm -f "rc.$$"; exit 0; }
sync -d started .
if [ -e environment ]; then . ./environment; rm -f environment; cd "$1" || exit 1; fi
read -r begun _ < /proc/uptime
(shift 2; exec "$@") > stdout 2> stderr < /dev/null
rc=$?
read -r ended _ < /proc/uptime
# These are the exit codes of the implementations of timeout(1). The command may use them too, so check the time.
case $rc in 124 | 125 | 137 | 143) [ "$((${ended%.*} - ${begun%.*}))" -lt "$2" ] || true > timed_out ;; esac
# `<>` does not truncate, so the file keeps its block.
echo "$rc" 1<> "rc.$$" || exit
sync -d "rc.$$" stdout stderr
mv "rc.$$" rc
sync -d .
