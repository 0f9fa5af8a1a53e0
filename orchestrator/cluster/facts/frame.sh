# The format of answers: sections, each with a line `@@NAME WORDS` and lines that begin with a space.
# `heading NAME WORDS…` begins a section, `body` prints its text, and `ask NAME COMMAND…` is both for a command's output.
heading() { echo "@@$*"; }
body() { sed -e 's/^/ /' -e '$a\'; }
ask() { name=$1; shift; heading "$name"; "$@" 2>/dev/null | body; }
