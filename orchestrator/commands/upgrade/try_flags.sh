# Start a new binary with a copy of a unit's flags, so that it validates them and exits. Each rejected flag is removed
# from the copy before the next attempt, so that one check finds them all.
# The caller sets `component`, `unit`, `new` (the binary) and `dir` (a temporary directory), and writes `$dir/settings`,
# which has one line for each setting: `arg --flag=value` or `env NAME=value`. Then it calls `prepare_check` and
# `report_rejections`.
#
# No binary gets far enough to serve, lead or open its data. Source, seen with 1.34.3 and etcd 3.6.5:
# - API server and controller manager report an impossible port together with all other mistakes.
# - Scheduler and kube-proxy exit after `--write-config-to`.
# - The kubelet asks for its lock file right after the checks (`cmd/kubelet/app/server.go`, `run`).
# - etcd looks for its data directory after the checks. It ignores variables and keys that it does not know.
# shellcheck disable=SC2154 # the caller sets those variables
. ./cluster/facts/frame.sh
. ./cluster/facts/services_unit.sh
unchecked() { heading unchecked; printf '%s\n' "$1" | body; }
flag_value() { flags_of "$component" < "$dir/settings" | sed -n "s/^$1=//p" | tail -n 1; }
# Print the configuration file, and then the kubelet's drop-ins, in the order in which they are applied.
config_files() { echo "$config"; find "$(flag_value config-dir)" -name '*.conf' 2> /dev/null | LC_ALL=C sort; }
# Set `config`, and `setting_files` to the files that a setting may come from. Exit if the binary does not run.
prepare_check() {
  # Relative paths must resolve as they do for the unit. systemd may prefix the directory with `-` or `!`.
  working_dir=$(property "$unit" WorkingDirectory | sed 's/^[-!]*//'); cd "${working_dir:-/}" 2> /dev/null || cd / || exit
  if [ "$component" = etcd ]; then config=$(flag_value config-file); else config=$(flag_value config); fi
  setting_files=$({ property "$unit" FragmentPath; property "$unit" DropInPaths | tr ' ' '\n'
    property "$unit" EnvironmentFiles | sed 's/ (ignore_errors=[a-z]*)$//'; config_files; } | grep .)
  "$new" --version > "$dir/output" 2>&1 || { unchecked "the binary does not run: $(sed 1q "$dir/output")"; exit 0; }
}
# `report_setting KIND NAME TEXT` reports a setting, with the file that contains TEXT and the error message.
report_setting() {
  heading "$1" "$2" "$(echo "$setting_files" | while read -r file; do
    if grep -v '^[[:space:]]*#' "$file" 2> /dev/null | grep -q -w -F -e "$3"; then echo "$file"; fi
  done | tail -n 1)"
  printf '%s\n' "$error" | body
}
edit() { awk "$@" "$dir/settings" > "$dir/edited" && mv "$dir/edited" "$dir/settings"; }
variable() { echo "ETCD_$1" | tr a-z- A-Z_; }
# Remove a flag from the copy in all of its forms: `--name value`, `--name=value`, and etcd's variable.
# In awk, `value` is true after a bare `--name`, whose value may be on the next line.
drop_flag() {
  edit -v name="$1" -v variable="$(variable "$1")" '
    value && /^arg [^-]/ { value = 0; next }
    { value = $0 ~ "^arg --?" name "$" }
    !value && $0 !~ "^arg --?" name "=" && $0 !~ "^env " variable "="'
}
# Remove a feature gate or an admission plugin from the lists in flags, and from a copy of the configuration file.
drop_item() {
  edit -v name="$1" '/^arg / {
    gsub("([a-z]+:)?" name "(=[a-zA-Z01]+)?(,|$)", ""); sub(/,$/, "")
  } 1'
  if [ "$component" != etcd ] && grep -q -s -w -F -e "$1" "$config"; then
    sed -E -e "s/\"?$1\"? *: *(true|false) *,?//" -e 's/, *\}/}/' "$config" > "$dir/config.next" || exit
    mv "$dir/config.next" "$dir/config"; config=$dir/config
    drop_flag config; echo "arg --config=$config" >> "$dir/settings"
  fi
}
# Run the new binary with the copy of the settings, and with flags that make it exit after validating them.
try_start() (
  set --
  while IFS= read -r line; do
    case $line in
      'env NOTIFY_SOCKET='* | 'env PATH='*) ;;
      'env '*) command export "${line#env }" 2> /dev/null ;;
      *) set -- "$@" "${line#arg }" ;;
    esac
  done < "$dir/settings"
  case $component in
    kube-apiserver | kube-controller-manager) set -- "$@" --secure-port=70000 --cert-dir="$dir/certs" ;;
    kube-scheduler) set -- "$@" --secure-port=0 --write-config-to="$dir/written" ;;
    kube-proxy) set -- "$@" --write-config-to="$dir/written" ;;
    kubelet) set -- "$@" --container-runtime-endpoint="unix://$dir/none" --cert-dir="$dir/certs" --root-dir="$dir/root" \
      --lock-file= --exit-on-lock-contention ;;
    etcd) if [ -n "$config" ]; then set -- "$@" --version; else set -- "$@" --data-dir=/dev/null/check; fi ;;
  esac
  timeout -s KILL 30 "$new" "$@" < /dev/null > "$dir/output" 2>&1
)
# Print the error, without those that this check causes on purpose.
# awk joins a value that klog has split into lines. grep picks the last error line. sed unwraps it from klog's or etcd's
# log format, and hides passwords in URLs.
last_error() {
  awk 'sub(/ err=<$/, " err=\"") { open = 1; first = 1; printf "%s", $0; next }
    open && /^ >/ { open = 0; print "\""; next }
    open { sub(/^\t/, first ? "" : "; "); first = 0; printf "%s", $0; next } 1' "$dir/output" |
    grep -E '^(Error|error|E[0-9]{4} |F[0-9]{4} |panic: |flag provided|invalid (boolean )?value)|"level":"(fatal|panic)"|"err(or)?":' |
    grep -v 'error retrieving' | tail -n 1 |
    sed -E -e 's/^[EF][0-9]{4} [^]]*\] //' -e 's/^.*"(msg":"[^"]*)".*"err(or)?":"(([^"\\]|\\.)*)".*/\3/' \
      -e 's/^("command failed" err="(.*)"$|[Ee]rror: )/\2/' -e 's/\\"/"/g' -e 's/, path: &TypeMeta.*//' \
      -e 's/(, )?--secure-port 70000 must be between [01] and 65535, inclusive\.[^],]*//' -e 's/^\[(, )?(.*)\]$/\2/' \
      -e '/no lock file specified|\/dev\/null\/check/d' -e 's#(://[^/@ ]*:)[^/@ ]*@#\1***@#g' | cut -c 1-600
}
extract_from_error() { printf '%s\n' "$error" | sed -n -E "$@" | sed 1q; }
# Start the binary, report and remove the setting that it rejects, and repeat. Exit code 137 is the timeout's SIGKILL.
report_rejections() {
  seen=' '
  while :; do
    try_start; rc=$?
    error=$(last_error)
    if [ "$rc" = 137 ]; then unchecked "the binary did not exit within 30s"; break; fi
    if [ "$rc" = 0 ] || [ -z "$error" ]; then
      # The settings are valid, unless the binary failed without one of the errors that `try_start` provokes.
      [ "$rc" = 0 ] || grep -q -E 'secure-port 70000|no lock file specified|/dev/null/check' "$dir/output" ||
        unchecked "the binary exited with code $rc"
      break
    fi
    # Find what was rejected: an unknown flag, an item of a list, or else a flag with an invalid value.
    flag=$(extract_from_error -e 's/.*(unknown flag: --|not defined: -)([A-Za-z0-9_.-]+).*/\2/p')
    item=$(extract_from_error -e 's/.*(unrecognized feature gate:|cannot set feature gate) ([A-Za-z0-9]+).*/\2/p' \
      -e 's/.*admission-plugins plugin "([A-Za-z0-9]+)" is unknown.*/\1/p')
    if [ -z "$flag$item" ]; then
      flag=$(extract_from_error -e 's/^(.*: )?invalid (argument|value|boolean value) ".*" for ("(-., )?--|flag -|-)([a-z0-9-]+).*/\5/p')
      # The message contains the value, which may be a secret.
      [ -z "$flag" ] || error="the value of --$flag is not valid"
    fi
    # One message may list several mistakes: keep only the part about this setting.
    clause=$(printf '%s\n' "$error" | grep -o -E -e "(unknown flag: --|flag provided but not defined: -)$flag\$" \
      -e "unrecognized feature gate: $item\\>|cannot set feature gate $item to [a-z]+(, feature is locked to [a-z]+)?" \
      -e "[a-z-]+ plugin \"$item\" is unknown" | sed 1q)
    error=${clause:-$error}
    # Stop if removing the setting did not help.
    case $seen in *" $flag$item "*) break ;; esac
    seen="$seen$flag$item "
    if [ -n "$flag" ] && [ "$component" = kubelet ] && ! grep -q -F -e "-$flag" "$dir/settings"; then
      unchecked "the check needs --$flag, which the binary rejects"; break
    fi
    if [ -n "$flag" ]; then report_setting flag "$flag" "-$flag"; drop_flag "$flag"
    elif [ -n "$item" ]; then report_setting item "$item" "$item"; drop_item "$item"
    else heading other; printf '%s\n' "$error" | body; break
    fi
  done
}
