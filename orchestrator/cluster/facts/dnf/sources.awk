function ours(id, urls, excluded,   low) {
  low = tolower(id " " urls)
  if (low ~ /cri-o/) return 0
  if (how == "layout") return low ~ /core(:|%3a)?\/[a-z_]+(:|%3a)?\/v[0-9]+\.[0-9]/
  if (how == "legacy") return low ~ /kubernetes-el[0-9]/
  return how == "name" ? low ~ /kube|k8s/ || (excluded ~ /kube/ && urls ~ /[\/v-]1\.[0-9][0-9]/) : index(ids, " " id " ")
}
function section(   i, id, key, value, urls, on, excluded) {
  on = 1; id = key = urls = excluded = ""
  for (i = 1; i <= many; i++) {
    value = lines[i]; sub(/\r$/, "", value); keys[i] = ""
    if (value ~ /^[ \t]*([#;]|$)/) continue
    if (value ~ /^\[/) { id = substr(value, 2, index(value, "]") - 2); continue }
    if (match(value, /^[^ \t=]+[ \t]*=/)) {
      key = substr(value, 1, RLENGTH); sub(/[ \t]*=/, "", key); value = substr(value, RLENGTH + 1)
    }
    keys[i] = key; values[i] = value
    if (key == "enabled" && tolower(value) ~ /^[ \t]*(0|no|false|off)[ \t]*$/) on = 0
    if (key ~ /^(baseurl|mirrorlist|metalink)$/) urls = urls " " value
    if (key ~ /^exclude(pkgs)?$/) excluded = excluded value
  }
  on = on && ours(id, urls, excluded)
  if (on) { gsub(/[ \t]+/, " ", urls); shown = shown " [" id "]" masked(moved(urls)) "\n" }
  for (i = 1; i <= many; i++)
    if (on && mode ~ /^\^/ && keys[i] ~ mode) { gsub(/,/, " ", values[i]); print moved(values[i]) }
    else if (mode == "disabled") print (ours(id, urls, excluded) && lines[i] ~ /^[ \t]*[^#; \t\r]/ ? "# " : "") lines[i]
    else if (mode == "held") print lines[i] (on && lines[i] ~ /^\[/ ? "\nexclude=kubelet kubeadm kubectl cri-tools kubernetes-cni" : "")
    else if (mode == "all" || (on && mode == "only"))
      print (on && keys[i] ~ /^(baseurl|mirrorlist|metalink|gpgkey)$/ ? moved(lines[i]) : lines[i])
  many = 0
}
function finish() {
  section()
  if (shown != "" && mode == "told") printf "@@source %s%s\n%s", file, minors, shown
  minors = shown = ""
}
FNR == 1 { finish(); file = FILENAME }
/^\[/ { section() }
{ lines[++many] = $0 }
END { finish() }
