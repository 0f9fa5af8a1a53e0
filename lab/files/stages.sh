# stages.sh MAKE TARGET …: makes one target after another, and reports how long each took.
# It stops at the first one that fails.
set -u
make=$1
shift
report=
code=0
for stage; do
  SECONDS=0
  outcome=passed
  "$make" --no-print-directory "$stage" || { code=$?; outcome=FAILED; }
  report+=$(printf '%-18s %3d min %02d s  %s' "$stage" $((SECONDS / 60)) $((SECONDS % 60)) $outcome)$'\n'
  [ $code = 0 ] || break
done
printf '\nHow long each stage took:\n%s' "$report"
exit $code
