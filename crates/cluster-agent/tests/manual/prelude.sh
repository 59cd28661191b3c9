# What runs before the blocks of a page, in its namespaces.
set -e
ip link set lo up
hostname myhost
mkdir work
cd work

# until_ok COMMAND...: repeats the command until it succeeds, for at most a minute.
until_ok() {
  local deadline=$((SECONDS + 60))
  until "$@" >"$HOME/attempt" 2>&1; do
    if ((SECONDS >= deadline)); then
      echo "not within a minute: $*"
      cat "$HOME/attempt"
      exit 1
    fi
    sleep 0.1
  done
}

# until_prints PATTERN COMMAND...: repeats the command until a line of its output matches the extended regular expression.
until_prints() {
  until_ok prints "$@"
}

prints() {
  "${@:2}" >"$HOME/printed" 2>&1
  cat "$HOME/printed"
  grep -Eq -- "$1" "$HOME/printed"
}

# The copy leaves out what a background job prints after its block has ended.
run_block() {
  . "$1.sh" >"$1.out" 2>&1
  cp "$1.out" "$1.done"
}

run_failing_block() {
  if . "$1.sh" >"$1.out" 2>&1; then
    echo "the block is marked to fail, but it succeeded" >&2
    exit 1
  fi
  cp "$1.out" "$1.done"
}
