# Terminates a program when its parent has exited. The parent writes the program's ID, and a second line once the
# program has exited. If the input ends before that line, the parent was killed.
# $1: KILL kills the program immediately. TERM also terminates its descendants, and first lets all of them clean up.
trap '' HUP INT TERM
read -r ids && ! read -r _ || exit 0

# Print the id, parent, session and state of each process. Source: proc(5), `stat`: the name can contain anything.
processes() {
  if [ -e /proc/self/stat ]; then
    cat /proc/[0-9]*/stat | sed -n 's/^\([0-9]*\) (.*) \(.\) \([0-9]*\) [0-9]* \([0-9]*\) .*/\1 \3 \4 \2/p'
  else ps -A -o pid= -o ppid= -o sess= -o state=
  fi
}
# Set $ids to those that still run, and their new children. A child with a session of its own is meant to stay.
look() {
  ids=$(processes | ids=$ids awk '
    { parent[$1] = $2; session[$1] = $3; if ($4 !~ /^[XZ]/) runs[$1] }
    END {
      split(ENVIRON["ids"], known); for (i in known) ours[known[i]]
      do {
        found = 0
        for (id in runs) if (!(id in ours) && parent[id] in ours && session[id] == session[parent[id]]) {
          ours[id]; found = 1
        }
      } while (found)
      for (id in ours) if (id in runs) print id
    }' | sort)
  [ "$ids" ]
}
# Stop all of them. A stopped process starts no others, so none is missed.
halt() {
  halted=
  while look && [ "$ids" != "$halted" ]; do halted=$ids; kill -STOP $ids; done
}
# Wait up to 5 seconds for them to exit.
await() {
  turns=50
  while look && [ "$turns" -gt 0 ]; do sleep 0.1; turns=$((turns - 1)); done
}
# Freeze the whole tree, signal it, and let it run to clean up. Then freeze whatever is left, for the KILL below.
if [ "$1" = TERM ]; then halt; kill -TERM $ids; kill -CONT $ids; await; halt; fi
kill -KILL $ids
await
