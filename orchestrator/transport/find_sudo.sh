# Print how commands become root: root, none, free, tty or password. sudo may allow some commands only, and all of ours
# begin with `sh`. The locale is C, so sudo's messages are in English.
if [ "$(id -u)" = 0 ]; then echo root
elif ! command -v sudo > /dev/null; then echo none
elif message=$(sudo -k -n sh -c : 2>&1); then echo free
else case "$message" in *"have a tty"*) echo tty ;; *) echo password ;; esac
fi
