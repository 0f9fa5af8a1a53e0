# What dnf 4 and dnf 5 spell differently, and the repair of an interrupted installation.
. ./cluster/facts/patient.sh
is_dnf5() { case $(readlink -f "$(command -v dnf)") in *dnf5) ;; *) false ;; esac; }
dnf_cache() { if is_dnf5; then echo /var/cache/libdnf5; else echo /var/cache/dnf; fi; }
# `link_cache DIRECTORY` copies the cache as links, which dnf replaces file by file. The host's cache stays as it is.
link_cache() {
  mkdir -p "$1"
  cp -rs "$(dnf_cache)/." "$1" 2> /dev/null
  find "$1" -type l '(' -name '*.rpm' -o -name '*.json' -o -name '*.pid' -o -name '*.toml' -o -name packages.db ')' -delete
}
# `dnf_without_holds ARGUMENT…` runs dnf without excludes and version locks, which are the holds of these hosts.
# Source: Kubernetes documentation, "Upgrading kubeadm clusters". dnf 5.4, `package_sack.cpp`: `*` lifts the locks, too.
dnf_without_holds() {
  if is_dnf5; then dnf --setopt='disable_excludes=*' "$@"; else dnf --disableexcludes=all --disableplugin=versionlock "$@"; fi
}
# `after_rpm_lock COMMAND…` is `retry_while_locked`, and first waits for a transaction of rpm: dnf 5 does not
# report that as the cause.
# Source: proc_locks(5): `…: POSIX ADVISORY WRITE PID MAJOR:MINOR:INODE …`.
after_rpm_lock() {
  n=0 inode=$(stat -c %i "$(rpm --eval '%{_dbpath}')/.rpm.lock" 2> /dev/null) || inode=none
  while [ "$n" -lt 300 ] && grep -q "WRITE .*:$inode " /proc/locks; do n=$((n + 1)); sleep 1; done
  retry_while_locked "$@"
}
# `rpm_names NAME=VERSION…` prints packages in dnf's syntax.
rpm_names() { printf '%s\n' "$@" | tr '=' -; }
# `without_credentials` hides those in URLs, which dnf prints in its errors.
without_credentials() { sed -E 's#//[^/@ ]*@#//…@#g'; }
# `duplicate_packages` prints the packages of which an interrupted installation left two versions.
# Kernels may have several.
duplicate_packages() {
  dnf -q -C --disablerepo='*' repoquery --duplicates --qf '%{name}\n' 2> /dev/null | grep -x '[^ ][^ ]*' | sort -u
}
# `forget_duplicates NAME…` makes rpm forget the later of two versions, so that it is installed again, with its scripts.
# `dnf remove --duplicates` does nothing for excluded packages, and dnf 5 has it only since 5.4.
forget_duplicates() {
  for twice in $(rpm -q --qf '%{INSTALLTID} %{NAME}.%{ARCH} %{NVRA}\n' "$@" | sort -n | awk 'NF == 3 && seen[$2]++ { print $3 }'); do
    after_rpm_lock rpm --erase --justdb --nodeps --noscripts --notriggers "$twice" || return
  done
}
