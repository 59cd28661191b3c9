#!/bin/sh
# Writes HAProxy's backend, and reloads HAProxy if it has changed:
#   cluster watch --prefix web/ -- backends.sh FILE RELOAD_COMMAND...
set -eu
file=$1
shift

# Every member can write keys, so only addresses get into the configuration.
servers=$(jq -r '.[].value | strings | select(test("\\A([0-9.]+|\\[[0-9a-f:]+\\]):[0-9]+\\z"))')

# Keys go with their agent. A server whose key has gone stays if it is still healthy.
former=$(awk '$1 == "server" { print $3 }' "$file")
set -f
for server in $former; do
  echo "$servers" | grep -qxF "$server" && continue
  curl -gfs --noproxy '*' -m 5 -o /dev/null "http://$server/health" && servers=$(printf '%s\n%s' "$servers" "$server")
done

{
  printf 'backend web\n  option httpchk GET /health\n'
  echo "$servers" | sort -u | awk 'NF { print "  server web" ++n, $1, "check" }'
} >"$file.new"
cmp -s "$file" "$file.new" && exec rm "$file.new"

cp "$file" "$file.old"
mv "$file.new" "$file"
# After a failure, `cluster watch` runs this script again.
"$@" || { mv "$file.old" "$file"; exit 1; }
