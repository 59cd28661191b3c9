#!/bin/sh
# Writes HAProxy's backend, and reloads HAProxy if it has changed:
#   cluster watch --prefix web/ -- backends.sh FILE RELOAD_COMMAND...
set -eu
file=$1
shift

# Every member can write keys, and HAProxy refuses a whole file for one bad line. So only addresses get into it.
checked=$(jq -r '
  def is_ipv4: split(".") | length == 4 and all(test("^(0|[1-9][0-9]*)$") and tonumber < 256);
  def is_ipv6: split("::") as $halves | [$halves[] | split(":")[]]
    | all(test("^[0-9a-fA-F]{1,4}$")) and ($halves | length) == (if length < 8 then 2 else 1 end) and length <= 8;
  def is_address: capture("\\A((?<v4>[0-9.]+)|\\[(?<v6>[0-9a-fA-F:]+)\\]):(?<port>[1-9][0-9]*)\\z")
    | (.port | tonumber < 65536) and (.v4 // .v6 | test("[^0.:]")) and if .v4 then .v4 | is_ipv4 else .v6 | is_ipv6 end;
  .[] | if (.value | strings | is_address) // false then .value
    else "skipped the key \(.key | @json) of \(.node): \(.value | @json) is not the IP:PORT of a server" end')
printf '%s\n' "$checked" | sed -n '/^skipped/p' >&2
servers=$(printf '%s\n' "$checked" | sed '/^skipped/d')

# Keys go with their agent. A server whose key has gone stays if it is still healthy. Dead ones are silent, so all are asked at once.
kept=$(
  echo "$servers" | awk 'NR == FNR { has_key[$1]; next } $1 == "server" && !($3 in has_key) { print $3 }' - "$file" |
    while read -r server; do
      curl -gfs --noproxy '*' -m 5 -o /dev/null "http://$server/health" && echo "$server" &
    done
)

{
  printf 'backend web\n  option httpchk GET /health\n'
  printf '%s\n' "$servers" "$kept" | sort -u | awk 'NF { print "  server web" ++n, $1, "check" }'
} >"$file.new"
cmp -s "$file" "$file.new" && exec rm "$file.new"

cp "$file" "$file.old"
mv "$file.new" "$file"
# After a failure, `cluster watch` runs this script again.
"$@" || { mv "$file.old" "$file"; exit 1; }
