# awk functions: `masked` hides the credentials in URLs. `moved` changes minor versions to `to`, and collects them in
# `minors`. A match such as `1.36` is skipped if it is part of a longer number, such as an IP address.
# The caller sets the awk variable `to`. If it is empty, the text stays as it is.
minors='
function masked(text) { gsub(/\/\/[^\/@ \t]*@/, "//…@", text); return text }
function moved(text,   out, minor) {
  out = ""
  while (match(text, /1\.[0-9][0-9]+/)) {
    out = out substr(text, 1, RSTART - 1); minor = substr(text, RSTART, RLENGTH); text = substr(text, RSTART + RLENGTH)
    if (out !~ /[0-9.]$/ && text !~ /^\.[0-9]/) {
      if (index(minors " ", " " minor " ") == 0) minors = minors " " minor
      if (to != "") minor = to
    }
    out = out minor
  }
  return out text
}
'
