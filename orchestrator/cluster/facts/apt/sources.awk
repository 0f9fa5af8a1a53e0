function bare(uri) { sub(/\/\/[^\/@]*@/, "//", uri); sub(/\/+$/, "", uri); return uri }
function ours(text,   low, before, many, words, i) {
  low = tolower(text); before = minors; minors = ""
  if (how == "layout") many = low ~ /core(:|%3a)?\/[a-z_]+(:|%3a)?\/v[0-9]+\.[0-9]/
  else if (how == "legacy") many = low ~ /apt\.kubernetes\.io|kubernetes-xenial/
  else if (how == "name") { moved(text); many = minors != "" && tolower(file) low ~ /kube|k8s/ && low !~ /cri-o/ }
  else { many = split(text, words); for (i = many; i && !index(uris, " " bare(words[i]) " "); i--); many = i }
  minors = before
  return many
}
function put(text) { if (mode != "told") print text }
function line(text,   live, front, rest) {
  live = text; sub(/#.*/, "", live)
  if (mode == "disabled") { print (ours(live) ? "# " : "") text; return }
  front = match(live, /^[ \t]*deb[ \t]+(\[[^]]*\][ \t]*)?/) ? substr(live, 1, RLENGTH) : ""
  rest = substr(live, length(front) + 1)
  if (front != "" && ours(rest)) {
    shown = shown " " masked(front moved(rest)) "\n"; put(front moved(rest) substr(text, length(live) + 1))
  } else if (mode == "all") put(text)
}
function stanza(   i, name, value, text, on) {
  on = 1; name = text = ""
  for (i = 1; i <= many; i++) {
    value = lines[i]
    if (value ~ /^#/) { names[i] = ""; continue }
    if (match(value, /^[^ \t:]+:/)) { name = tolower(substr(value, 1, RLENGTH)); value = substr(value, RLENGTH + 1) }
    names[i] = name
    if (name == "enabled:" && tolower(value) ~ /^[ \t]*(no|false|without|off|disable|0)[ \t]*$/) on = 0
    if (name == "types:" && value !~ /(^|[ \t])deb([ \t]|$)/) on = 0
    if (name ~ /^(uris|suites|components):$/) text = text " " value
  }
  on = on && ours(text)
  if (on) { gsub(/[ \t]+/, " ", text); shown = shown masked(moved(text)) "\n" }
  for (i = 1; i <= many; i++)
    if (mode == "disabled") print (ours(text) ? "# " : "") lines[i]
    else if (on && names[i] ~ /^(uris|suites|components):$/) put(moved(lines[i]))
    else if (on || mode == "all") put(lines[i])
  many = 0
}
function finish() {
  stanza()
  if (shown != "" && mode == "told") printf "@@source %s%s\n%s", file, minors, shown
  minors = shown = ""
}
FNR == 1 { finish(); file = FILENAME }
file !~ /\.sources$/ { line($0); next }
/^[ \t]*$/ { stanza(); put($0); next }
{ lines[++many] = $0 }
END { finish() }
