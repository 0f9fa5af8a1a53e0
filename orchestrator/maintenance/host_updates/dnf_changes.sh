# `upgrade_with_dnf OPTION… NAME=VERSION…` upgrades to these versions, even if a repository excludes the packages.
# New packages are pulled in as dependencies. dnf 4 ignores their names; dnf 5 has to be told to.
. ./cluster/facts/dnf/dnf.sh
leniently() { ! is_dnf5 || echo --setopt=skip_unavailable=1; }
upgrade_with_dnf() (
  said=$(in_turn dnf upgrade -y $(leniently) --setopt='*.excludepkgs=' \
    $(for word; do case $word in -*) echo "$word" ;; *) echo "${word%%=*}-${word#*=}" ;; esac; done)); rc=$?
  echo "$said" | without_credentials
  [ "$rc" = 0 ] && ! { is_dnf5 && echo "$said" | grep -q '^No match for argument'; }
)
