# What systemd knows about a unit. The output of these functions may contain secrets, so it must not leave the host.
#
# `property UNIT NAME` prints a property, `binary_of UNIT` the program of ExecStart.
# `unit_env_and_args UNIT` prints how the unit starts next, `process_env_and_args PID` how a process was started: a line
# `env NAME=VALUE` for each variable, and a line `arg WORD` for each argument after the program.
# Source: systemd.service(5), "Command lines": `$NAME` as a word of its own is split at spaces, with respect to quotes;
# `${NAME}` is replaced anywhere and not split. systemd.exec(5): EnvironmentFile wins over Environment, a later file
# over an earlier one; a value may be quoted, and a backslash at the end continues a line.
# `systemctl show` prints the arguments without their quotes. These programs take nothing but flags, so a word that is
# no flag belongs to the `--flag=value` before it.
property() { systemctl show --property="$2" --value -- "$1" 2> /dev/null; }
binary_of() { property "$1" ExecStart | sed -n '1s/^{ path=\([^;]*\) ; argv.*/\1/p'; }
process_env_and_args() {
  tr '\n\0' ' \n' < "/proc/$1/environ" | sed 's/^/env /'
  tr '\n\0' ' \n' < "/proc/$1/cmdline" | sed -e 1d -e 's/^/arg /'
}
unit_env_and_args() { systemctl show --property=Environment,EnvironmentFiles,ExecStart -- "$1" 2> /dev/null | env_and_args; }
# In the awk program, `split_words` splits text at unquoted spaces, `read_file` loads an EnvironmentFile into `env`, and
# `expand` replaces `${NAME}`. `\047` is a single quote. Parameters after a wide gap are local variables.
env_and_args() {
  awk '
    function split_words(text, words,   at, c, quote, n, open) {
      for (at = 1; at <= length(text); at++) {
        c = substr(text, at, 1)
        if (!quote && c ~ /[ \t]/) { open = 0; continue }
        if (!open) { open = 1; words[++n] = "" }
        if (c == "\\") words[n] = words[n] substr(text, ++at, 1)
        else if (c == quote) quote = ""
        else if (!quote && c ~ /["\047]/) quote = c
        else words[n] = words[n] c
      }
      return n
    }
    function set(pair,   at) { at = index(pair, "="); if (at) env[substr(pair, 1, at - 1)] = substr(pair, at + 1) }
    function read_file(file,   line, name, value, quote, at, c) {
      while ((getline line < file) > 0) {
        sub(/\r$/, "", line)
        if (line !~ /^[ \t]*[A-Za-z_][A-Za-z0-9_]*[ \t]*=/) continue
        name = line; sub(/=.*/, "", name); gsub(/[ \t]/, "", name)
        sub(/^[^=]*=[ \t]*/, "", line)
        quote = line ~ /^["\047]/ ? substr(line, 1, 1) : ""
        if (!quote) sub(/[ \t]+$/, "", line)
        value = ""
        for (at = quote ? 2 : 1; ; at++) {
          c = substr(line, at, 1)
          if (c == "" && !quote || c != "" && c == quote) break
          if (c == "" || c == "\\" && at == length(line)) {
            if (c == "" || quote == "\047") value = value " "
            if ((getline line < file) <= 0) break
            sub(/\r$/, "", line); at = 0
          } else if (c == "\\" && (!quote || quote == "\"" && substr(line, at + 1, 1) ~ /["\\`$]/)) {
            value = value substr(line, ++at, 1)
          } else value = value c
        }
        env[name] = value
      }
      close(file)
    }
    function expand(word,   done) {
      while (match(word, /\$\{[A-Za-z0-9_]+\}/)) {
        done = done substr(word, 1, RSTART - 1) env[substr(word, RSTART + 2, RLENGTH - 3)]
        word = substr(word, RSTART + RLENGTH)
      }
      return done word
    }
    sub(/^Environment=/, "") { n = split_words($0, words); for (i = 1; i <= n; i++) set(words[i]); next }
    sub(/^EnvironmentFiles=/, "") { sub(/ \(ignore_errors=[a-z]*\)$/, ""); files[++file_count] = $0; next }
    /^ExecStart=/ && command == "" { sub(/^[^;]*; argv\[\]=/, ""); sub(/ ; ignore_errors=.*/, ""); command = $0 }
    END {
      for (i = 1; i <= file_count; i++) if (files[i] != "") read_file(files[i])
      for (name in env) print "env " name "=" env[name]
      n = split(command, given, " ")
      for (i = 2; i <= n; i++) {
        if (given[i] ~ /^\$[A-Za-z0-9_]+$/) {
          more = split_words(env[substr(given[i], 2)], words)
          for (j = 1; j <= more; j++) args[++count] = words[j]
        } else if (given[i] !~ /^(-|\$)/ && args[count] ~ /^-.*=/) args[count] = args[count] " " expand(given[i])
        else args[++count] = expand(given[i])
      }
      for (i = 1; i <= count; i++) print "arg " args[i]
    }'
}
# `flags_of` turns such lines into `NAME=VALUE`, for flags and for etcd's variables. A flag comes after its variable.
# Source: etcd, "Configuration options": ETCD_DATA_DIR stands for --data-dir.
flags_of() {
  awk -v component="$1" '
    function flush() { if (flag != "") print flag "=true"; flag = "" }
    component == "etcd" && sub(/^env ETCD_/, "") {
      at = index($0, "="); name = tolower(substr($0, 1, at)); gsub(/_/, "-", name)
      if (at < length($0)) print name substr($0, at + 1)
      next
    }
    !sub(/^arg /, "") { next }
    sub(/^--?/, "") { flush(); if (index($0, "=")) print; else flag = $0; next }
    flag != "" { print flag "=" $0; flag = "" }
    END { flush() }'
}
# `without_secrets` masks possible secrets in such lines, and passwords in URLs.
without_secrets() {
  awk '{
    name = tolower(substr($0, 1, index($0, "=") - 1))
    if (name ~ /pass|secret|token|credential|url-header|key$/ && name !~ /(file|dir|config|initial-cluster-token)$/ &&
        $0 !~ /^[^=]*=(true|false)$/) print substr($0, 1, length(name)) "=***"
    else print
  }' | sed 's#\(://[^/@ ]*:\)[^/@ ]*@#\1***@#g'
}
