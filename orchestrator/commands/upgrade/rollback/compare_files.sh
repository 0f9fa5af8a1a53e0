# Print those of the files that have a copy with other contents below a directory.
# Parameters: copies files...
set -u
copies=$1; shift
for file; do
  [ -f "$copies$file" ] || continue
  if [ ! -f "$file" ] || [ "$(sha256sum < "$file")" != "$(sha256sum < "$copies$file")" ]; then echo "$file"; fi
done
