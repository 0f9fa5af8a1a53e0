. ./cluster/facts/frame.sh
set -u
ask held apt-mark showhold
