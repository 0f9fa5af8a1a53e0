# The components that are systemd services on this host, including stopped ones.
# $@ `COMPONENT=UNIT` for known units; `COMPONENT=none` for none. With `only` as the first word, nothing is searched.
#
# A unit is found by a process of the component, by its name, or by the binary in its file.
# Source: cgroups(7), systemd.service(5): the control group of a service's process is named after the unit.
# Only binaries are asked for their version, because Kubespray's `etcd` may be a script that starts a container.
. ./cluster/facts/frame.sh
. ./cluster/facts/manifest_values.sh
. ./cluster/facts/processes.sh
. ./cluster/facts/services_unit.sh
set -u
# From the libraries: `services NAME` prints the IDs of such processes outside of pods, `property UNIT NAME` a systemd
# property, and `binary_of UNIT` the program of ExecStart.
known_units=$*
# `units_of COMPONENT` prints the units that may run a component. Some may be repeated, or not exist.
units_of() {
  for word in $known_units; do case $word in "$1=none") return ;; "$1="*) echo "${word#*=}"; return ;; esac; done
  case $known_units in only*) return ;; esac
  for process in $(services "$1"); do
    sed -n 's#.*/\([^/]*\.service\)$#\1#p' "/proc/$process/cgroup" 2> /dev/null | sort -u | while read -r unit; do
      [ -z "$(process_of "$1" "$unit" | grep -x "$process")" ] || echo "$unit"
    done
  done
  echo "$1.service"
  grep -l -s -E "^ExecStart *= *[-+!@]*([^ ]*/)?$1([[:space:]\\\\]|\$)" /etc/systemd/system/*.service \
    /usr/local/lib/systemd/system/*.service /usr/lib/systemd/system/*.service /lib/systemd/system/*.service |
    sed -e 's#.*/##' -e '/@\.service$/d'
}
# `process_of COMPONENT UNIT` prints the unit's main process, or its child if a shell starts the component.
process_of() (
  main=$(property "$2" MainPID)
  [ "${main:-0}" != 0 ] || exit 0
  for process in $(services "$1"); do
    if [ "$process" = "$main" ] || grep -q -s "^PPid:[[:space:]]*$main\$" "/proc/$process/status"; then
      echo "$process"; exit
    fi
  done
  if starts_itself "$1" "$(binary_of "$2")" || starts_itself "$1" "$(readlink "/proc/$main/exe")"; then echo "$main"; fi
)
compiled() { [ "$(dd if="$1" bs=1 skip=1 count=3 2> /dev/null)" = ELF ]; }
# `starts_itself COMPONENT PATH` succeeds if the file is the component's binary, not a shell or a wrapper script.
starts_itself() { case ${2##*/} in *"$1"*) compiled "$2" ;; *) false ;; esac; }
version() { if compiled "$1"; then env -i timeout 20 "$1" --version 2> /dev/null | sed 1q; fi; }
# `settings KIND` reads the output of `unit_env_and_args` or `process_env_and_args`. It prints a section with the flags, and one with
# etcd's configuration file. Secrets are masked in both.
# It uses `name` (the component) and `unit` of the loop below.
settings() {
  flags=$(flags_of "$name")
  heading "$1" "$name" "$unit"; printf '%s\n' "$flags" | without_secrets | body
  file=$(printf '%s\n' "$flags" | sed -n 's/^config-file=//p' | tail -n 1)
  if [ "$name" = etcd ] && [ -f "$file" ]; then
    heading "$1-file" "$name" "$unit"
    sed -E -e 's/("[a-z-]*(password|secret|auth-token)" *: *)"([^"\\]|\\.)*"/\1"***"/g' \
      -e 's/^( *[a-z-]*(password|secret|auth-token) *:).*/\1 "***"/' -e 's#(://[^/@ ]*:)[^/@ ]*@#\1***@#g' "$file" | body
  fi
  file=$(printf '%s\n' "$flags" | sed -n 's/^client-ca-file=//p' | tail -n 1)
  if [ "$name" = kube-apiserver ] && [ -f "$file" ]; then ask authority sha256sum "$file"; fi
}
ask hostname uname -n
ask addresses sh -c 'ip -o address || hostname -I'
ask machine cat /etc/machine-id /proc/sys/kernel/random/boot_id
ask architecture uname -m
for name in etcd kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy; do
  [ ! -f "/etc/kubernetes/manifests/$name.yaml" ] || heading manifest "$name"
  seen=' '
  for unit in $(units_of "$name"); do
    facts=$(systemctl show --property=Id,LoadState,Transient,ActiveState,SubState,UnitFileState,User,Group \
      --property=FragmentPath,DropInPaths,EnvironmentFiles,WorkingDirectory,NeedDaemonReload,NRestarts -- "$unit" 2> /dev/null)
    case $facts in *Transient=yes*) continue ;; *LoadState=loaded*) ;; *) continue ;; esac
    unit=$(printf '%s\n' "$facts" | sed -n 's/^Id=//p')
    case $seen in *" $unit "*) continue ;; esac
    seen="$seen$unit "
    pid=$(process_of "$name" "$unit") program=$(binary_of "$unit") direct=yes running=
    if ! starts_itself "$name" "$program"; then
      direct=no
      # A missing file is taken for the component's binary, not for a wrapper.
      [ -e "$program" ] || direct=yes
      wrapped_binary=$(property "$unit" ExecStart | grep -o -E "/[^ \"';=]*/$name( |\$)" | sed -e 's/ $//' -e 1q)
      [ -z "$pid" ] || wrapped_binary=$(readlink "/proc/$pid/exe" | sed 's/ (deleted)$//')
      program=${wrapped_binary:-$program}
    fi
    installed=
    if starts_itself "$name" "$program"; then installed=$(version "$program"); fi
    # shellcheck disable=SC3013  # dash, bash and busybox have -ef
    if [ -z "$pid" ]; then :; elif [ "/proc/$pid/exe" -ef "$program" ]; then running=$installed replaced=no
    else running=$(version "/proc/$pid/exe") replaced=yes; fi
    heading service "$name" "$unit"
    printf '%s\n' "$facts" "Program=$program" "Direct=$direct" "Installed=$installed" "Pid=$pid" "Running=$running" \
      "Replaced=${pid:+$replaced}" | body
    unit_env_and_args "$unit" | settings unit
    [ -z "$pid" ] || process_env_and_args "$pid" 2> /dev/null | settings process
  done
done
ask servers manifest_value kube-apiserver --etcd-servers
exit 0
