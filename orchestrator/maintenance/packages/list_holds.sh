. ./cluster/facts/frame.sh
ask held apt-mark showhold
