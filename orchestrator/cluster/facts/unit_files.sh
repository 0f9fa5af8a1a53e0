# `properties_after_reload UNIT` prints Environment, EnvironmentFiles and ExecStart as `systemctl show` will print them
# after `systemctl daemon-reload`. The output may contain secrets. It fails if they contain a specifier, such as `%H`.
# A reload is not an option while pods run: it can take their devices away. Source: NVIDIA/nvidia-container-toolkit#48.
# Source: systemd.unit(5): drop-ins are applied in the order of their names, and the first of these directories that has
# a name wins. systemd.syntax(7), systemd.exec(5): a backslash continues a line, and an empty value resets a list.
. ./cluster/facts/services_unit.sh
unit_directories='/etc/systemd/system /run/systemd/system /usr/local/lib/systemd/system /usr/lib/systemd/system /lib/systemd/system'
unit_files() {
  for directory in $unit_directories; do
    if [ -f "$directory/$1.service" ]; then echo "$directory/$1.service"; fi
  done | grep -m 1 . || property "$1" FragmentPath
  for directory in $unit_directories; do
    for file in "$directory/$1.service.d"/*.conf; do
      if [ -e "$file" ]; then echo "${file##*/}/$file"; fi
    done
  done | LC_ALL=C sort -s -u -t / -k 1,1 | cut -d / -f 2-
}
properties_after_reload() {
  if [ "$(property "$1" NeedDaemonReload)" != yes ]; then
    systemctl show --property=Environment,EnvironmentFiles,ExecStart -- "$1"; return
  fi
  unit_files "$1" | while read -r file; do cat -- "$file"; echo; echo; done | awk '
    { sub(/^[ \t]+/, ""); sub(/[ \t\r]+$/, "") }
    /^[#;]/ { next }
    sub(/\\$/, " ") { begun = begun $0; next }
    { $0 = begun $0; begun = "" }
    /^\[/ { section = $0 }
    section != "[Service]" || !/^(Environment|EnvironmentFile|ExecStart)[ \t]*=/ { next }
    {
      key = $0; sub(/[ \t]*=.*/, "", key); sub(/^[^=]*=[ \t]*/, "")
      rest = $0; gsub(/%%/, "", rest); if (rest ~ /%[A-Za-z]/) has_specifier = 1
      gsub(/%%/, "%")
      if ($0 == "") lines[key] = ""
      else if (key == "Environment") lines[key] = lines[key] "Environment=" $0 "\n"
      else if (key == "EnvironmentFile") { sub(/^-/, ""); lines[key] = lines[key] "EnvironmentFiles=" $0 "\n" }
      else {
        sub(/^[-+!]+/, ""); gsub(/["\047]/, "")
        lines[key] = lines[key] "ExecStart={ path=" $1 " ; argv[]=" $0 " ; ignore_errors=no }\n"
      }
    }
    END { printf "%s%s%s", lines["Environment"], lines["EnvironmentFile"], lines["ExecStart"]; exit has_specifier }'
}
