# Create a private directory and its parent. Retry, because another run's cleanup may remove the empty parent.
# Parameters: parent directory
for attempt in 1 2 3; do
  mkdir -p -m 700 -- "$1"
  if mkdir -m 700 -- "$2"; then exit 0; fi
done
exit 1
