function encoded(text,   out, i, letter) {
  for (i = 1; i <= length(text); i++) {
    letter = substr(text, i, 1)
    out = out (letter ~ /[A-Za-z0-9._-]/ ? letter : code[letter])
  }
  return out
}
BEGIN {
  for (i = 1; i < 256; i++) code[sprintf("%c", i)] = sprintf("%%%02X", i)
  stored["replicationcontrollers"] = "controllers"; stored["endpoints"] = "services/endpoints"
  stored["nodes"] = "minions"; stored["services"] = "services/specs"; stored["ingresses"] = "ingress"
  serves("apiextensions.k8s.io/customresourcedefinitions", "apiextensions.k8s.io/v1", "customresourcedefinitions")
  serves("apiregistration.k8s.io/apiservices", "apiregistration.k8s.io/v1", "apiservices")
}
function serves(place, version, plural) {
  if (place in api) return
  api[place] = (version ~ "/" ? "/apis/" : "/api/") version; resource[place] = plural
}
FILENAME == "definitions" {
  version = $4
  for (i = 4; i <= NF; i++) if ($i == $3) version = $3
  if (version != "") serves($1 "/" $2, $1 "/" version, $2)
  custom[$1 "/" $2]
  next
}
FILENAME == "kinds" {
  group = $(NF - 2); sub("/.*", "", group)
  if (!((group "/" $1) in custom)) serves($1 in stored ? stored[$1] : $1, $(NF - 2), $1)
  next
}
{
  many = split($0, part, "/"); depth = part[1] ~ /\./ || part[1] == "services" ? 2 : 1
  place = depth == 2 ? part[1] "/" part[2] : part[1]
  if (!(place in api) || many <= depth || many > depth + 2) { print "@@" role " unserved 0\n " $0 >> "answers"; next }
  namespace = many == depth + 2 ? "/namespaces/" encoded(part[many - 1]) : ""
  print api[place] namespace "/" resource[place], encoded(part[many]), $0
}
