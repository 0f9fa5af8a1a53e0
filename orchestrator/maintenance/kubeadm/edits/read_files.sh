# Print files, and the YAML and JSON files below directories.
# Parameters: paths...
. ./cluster/facts/frame.sh
set -u
for path; do
  if [ ! -e "$path" ]; then heading missing "$path"; continue; fi
  find -L "$path" -type f '(' -name '*.yaml' -o -name '*.json' ')' | while IFS= read -r file; do
    heading file; printf '%s\n' "$file" | cat - "$file" | body
  done
done
