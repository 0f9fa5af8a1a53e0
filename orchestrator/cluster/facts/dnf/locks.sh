# `locked NAME` is true if dnf's versionlock names the package. `relock NAME…` moves the locks to the installed versions,
# by one rename: `dnf versionlock delete` and `add` would lose a lock in between.
# Source: dnf-versionlock(8): a line such as `kubelet-0:1.37.2-150500.1.1.*`, or yum's with the epoch first.
# dnf5-versionlock(8): a table with `name`, and its conditions with `key = "evr"` and `value`.
lock_files='/etc/dnf/plugins/versionlock.list /etc/dnf/versionlock.toml'
locked() { grep -q -s -E "^(([0-9]+:)?$1-[0-9]|name *= *\"$1\")" $lock_files; }
relock() {
  for name; do
    locked "$name" || continue
    evr=$(rpm -q --qf '%{VERSION}-%{RELEASE}\n' "$name") || continue
    for file in $lock_files; do
      [ -s "$file" ] || continue
      cp -p -- "$file" "$file.new" && awk -v name="$name" -v evr="$(echo "$evr" | tail -n 1)" '
        $0 ~ "^([0-9]+:)?" name "-[0-9]" { $0 = name "-0:" evr ".*" }
        /^name *=/ { ours = $0 ~ "\"" name "\"" }
        /^key *=/ { key = $0 }
        /^comparator *=/ { equal = $0 ~ /"="/ }
        ours && equal && key ~ /"evr"/ && /^value *=/ { $0 = "value = \"" evr "\"" }
        { print }' "$file" > "$file.new" && sync -d -- "$file.new" && mv -f -- "$file.new" "$file"
    done
  done
}
