. ./cluster/facts/frame.sh
set -u
ask clock date +%s.%N
