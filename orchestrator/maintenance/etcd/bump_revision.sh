# `restore_bumped TOOL SNAPSHOT DIRECTORY BUMP FLAG…` restores a snapshot into a new data directory, with a revision
# that is higher by BUMP. All older revisions count as compacted. TOOL is etcdutl or etcdctl.
# Tools before etcd 3.5.10, including those of kubeadm's images of etcd 3.4, lack `--bump-revision`. The new revision is
# then written into the restored copy as its last compaction, which has the same effect.
# Source: etcd 3.4.16, `mvcc/kvstore.go`, restore: etcd starts at `finishedCompactRev` if no key has a later revision.
restore_bumped() (
  tool=$1 snapshot=$2 directory=$3 bump=$4; shift 4
  set -- snapshot restore "$snapshot" --data-dir "$directory" "$@"
  status=0
  output=$(nice -n 19 "$tool" "$@" --bump-revision "$bump" --mark-compacted 2>&1) || status=$?
  case $output in
    *'unknown flag: --bump-revision'*) nice -n 19 "$tool" "$@" || exit ;;
    *) printf '%s\n' "$output"; exit "$status" ;;
  esac
  database=$directory/member/snap/db
  revision=$(nice -n 19 "$tool" snapshot status "$database" --write-out=fields | sed -n 's/^"Revision" : //p')
  if [ -z "$revision" ] || ! record_compaction "$database" "$revision" "$bump"; then
    echo "cannot raise the revision of $database; try another snapshot" >&2; exit 5
  fi
  # This checks the structure of the whole file.
  nice -n 19 "$tool" snapshot status "$database" > /dev/null
)

# `record_compaction DATABASE REVISION BUMP` sets `finishedCompactRev` to its value or REVISION, whichever is higher,
# plus BUMP. It rewrites the bucket `meta` in place, and changes nothing if the layout is not as expected.
# Source: bbolt, `db.go`, `page.go` and `bucket.go`. Numbers are little-endian. The meta page with the later transaction
# points to the tree of buckets, where `meta` comes last. It is small, so it is stored inline: a header of 16 bytes, and
# a leaf page. A page has a header of 16 bytes, 16 bytes for each element, and then the keys and values. Only meta pages
# have checksums. etcd writes a revision as 8 big-endian bytes, `_`, and 8 more.
record_compaction() {
  writes=$(DATABASE=$1 LC_ALL=C awk -v revision="$2" -v bump="$3" '
    function load(offset, size,   command, line, fields, count, i) {
      command = sprintf("od -An -v -tu1 -j %.0f -N %.0f -- \"$DATABASE\"", offset, size)
      for (loaded = 0; (command | getline line) > 0; loaded += count) {
        count = split(line, fields)
        for (i = 1; i <= count; i++) byte[loaded + i - 1] = fields[i]
      }
      close(command)
      if (loaded != size) exit 1
    }
    function load_page(id) { load(id * page_size, 16); load(id * page_size, (number(12, 4) + 1) * page_size) }
    function number(at, size,   n) { for (n = 0; size-- > 0; ) n = n * 256 + byte[at + size]; return n }
    function text(at, size,   s) { for (s = ""; size-- > 0; ) s = s sprintf("%c", byte[at++]); return s }
    # These return octal escapes for printf, four characters for each byte.
    function copy(at, size,   s) { for (s = ""; size-- > 0; ) s = s escape(byte[at++]); return s }
    function escape(n) { return sprintf("\\%03o", n % 256) }
    function little(n, size,   s) { for (s = ""; size-- > 0; n = int(n / 256)) s = s escape(n); return s }
    function big(n, size,   s) { for (s = ""; size-- > 0; n = int(n / 256)) s = escape(n) s; return s }
    function add(key, value) { keys[++entries] = key; values[entries] = value }
    BEGIN {
      FINISHED = "finishedCompactRev"; BRANCH = 1; MAGIC = 3977042669
      for (i = 32; i < 127; i++) code[sprintf("%c", i)] = i
      for (i = 1; i <= length(FINISHED); i++) finished_key = finished_key little(code[substr(FINISHED, i, 1)], 1)

      load(0, 80)
      if (number(16, 4) != MAGIC) exit 1
      page_size = number(24, 4); page = number(32, 8); transaction = number(64, 8)
      load(page_size, 80)
      if (number(64, 8) > transaction) page = number(32, 8)
      for (load_page(page); number(8, 2) == BRANCH; load_page(page)) page = number(16 * number(10, 2) + 8, 8)

      last = 16 * number(10, 2); name = last + number(last + 4, 4); bucket = name + number(last + 8, 4)
      if (text(name, bucket - name) != "meta" || number(bucket, 8) != 0) exit 1
      for (i = 0; i < number(bucket + 26, 2); i++) {
        element = bucket + 32 + 16 * i; key = element + number(element + 4, 4); value = key + number(element + 8, 4)
        key_text = text(key, value - key)
        if (key_text >= FINISHED && !place) { add(finished_key); place = entries }
        if (key_text != FINISHED) add(copy(key, value - key), copy(value, number(element + 12, 4)))
        else for (j = 0; j < 8; j++) compacted = compacted * 256 + byte[value + j]
      }
      if (!place) { add(finished_key); place = entries }
      values[place] = big((compacted > revision + 0 ? compacted : revision) + bump, 8) little(code["_"], 1) big(0, 8)

      for (i = 1; i <= entries; i++) {
        distance = 16 * (entries - i + 1) + length(data) / 4
        elements = elements little(0, 4) little(distance, 4)
        elements = elements little(length(keys[i]) / 4, 4) little(length(values[i]) / 4, 4)
        data = data keys[i] values[i]
      }
      content = copy(bucket, 26) little(entries, 2) copy(bucket + 28, 4) elements data
      if (bucket + length(content) / 4 > loaded) exit 1
      printf "%.0f %s\n", page * page_size + bucket, content
      printf "%.0f %s\n", page * page_size + last + 12, little(length(content) / 4, 4)
    }') || return
  printf '%s\n' "$writes" | while read -r offset bytes; do
    # shellcheck disable=SC2059  # the format contains only octal escapes
    printf "$bytes" | dd of="$1" bs=1 seek="$offset" conv=notrunc 2> /dev/null || exit
  done
}
