# `upgrade_with_dnf OPTION… NAME=VERSION…` upgrades to these versions, even if a repository excludes the packages.
# New packages are pulled in as dependencies. dnf 4 ignores their names; dnf 5 has to be told to.
. ./cluster/facts/dnf/dnf.sh
skip_unavailable_flag() { ! is_dnf5 || echo --setopt=skip_unavailable=1; }
upgrade_with_dnf() (
  # Options are passed on as they are, and NAME=VERSION becomes dnf's NAME-VERSION.
  dnf_output=$(after_rpm_lock dnf upgrade -y $(skip_unavailable_flag) --setopt='*.excludepkgs=' \
    $(for arg; do case $arg in -*) echo "$arg" ;; *) echo "${arg%%=*}-${arg#*=}" ;; esac; done)); rc=$?
  echo "$dnf_output" | without_credentials
  # With that flag, dnf 5 also succeeds if a version is no longer available.
  [ "$rc" = 0 ] && ! { is_dnf5 && echo "$dnf_output" | grep -q '^No match for argument'; }
)
