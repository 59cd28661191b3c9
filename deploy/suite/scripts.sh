#!/usr/bin/env bash
# Runs the scripts of deploy/kubernetes with a stand-in for kubectl: scripts.sh CLUSTER [DIRECTORY OF THE SCRIPTS]
# The one pod is a real agent on loopback. SH names the shell for the scripts.
set -uo pipefail
cluster=$(realpath "${1:?usage: scripts.sh CLUSTER [DIRECTORY OF THE SCRIPTS]}")
scripts=$(realpath "${2:-$(dirname "$0")/../kubernetes}")
stand_in=$(realpath "$(dirname "$0")/kubectl.sh")
work=$(mktemp -d)
state=$work/state failed=0
trap 'stop_pod; rm -rf "$work"' EXIT
trap 'exit 1' INT TERM
unset "${!CLUSTER_@}"

mkdir "$work/bin"
# Both note their arguments, in which no token may be.
# shellcheck disable=SC2016
wrap() { printf '#!/bin/sh\necho "$*" >>"$STATE/arguments"\nexec %s "$@"\n' "$2" >"$work/bin/$1" && chmod +x "$work/bin/$1"; }
wrap cluster "'$cluster'"
wrap kubectl "bash '$stand_in'"
export PATH=$work/bin:$PATH STATE=$state TMPDIR=$work/tmp TIMEOUT=0

stop_pod() { [ ! -e "$state/pid" ] || kubectl stop-pod; }
reset() { stop_pod; rm -rf "$state" "$TMPDIR"; mkdir "$state" "$TMPDIR" && touch "$state"/{plan,writes,said} && echo 1 >"$state/version"; }

# given file|variable FORMAT [ENCODING]: a pod that reads the Secret in this way, and the Secret's value as a format of printf.
given() {
  reset
  echo "$1" >"$state/use"
  key=$([ "$1" = file ] && echo token || echo CLUSTER_TOKEN)
  # shellcheck disable=SC2059
  printf "$2" | if [ -n "${3:-}" ]; then iconv -f UTF-8 -t "$3"; else cat; fi >"$state/$key"
}

# `timeout` gives the script a process group, so that nothing of it stays behind.
run() {
  timeout 20 "${SH:-sh}" "$scripts/$1" "${@:2}" >>"$state/said" 2>&1 &
  local group=$! status=0
  echo $group >"$state/group"
  wait $group || status=$?
  kill -- -$group 2>/dev/null
  return $status
}

rotate() { run rotate.sh secret; }
writes() { [ "$(wc -l <"$state/writes")" = "$1" ]; }

# The stand-in has judged each write. Three rounds leave one token, which is a new one.
is_rotated() {
  writes 3 && [ ! -s "$state/plan" ] && grep -qx 'clt1_[0-9a-f]*' "$state/$key" && ! grep -qE "$a|$b|$c" "$state/$key"
}

rotates() { given "$@" && kubectl start-pod && rotate && is_rotated; }

# refuses file|variable FORMAT [KEY]: the pod still runs on the token that the Secret had before.
refuses() {
  given "$1" "$a" && kubectl start-pod || return
  # shellcheck disable=SC2059
  printf "$2" >"$state/${3:-$key}"
  ! rotate && [ "$(<"$state/version")" = 1 ]
}

# Each run is interrupted as soon as it has written, before the pod has the value.
resumes() {
  given "$@" && kubectl start-pod && touch "$state/interrupt" || return
  for round in 1 2 3; do ! rotate && writes $round || return; done
  rm "$state/interrupt"
  rotate && is_rotated
}

names_a_crashing_pod() {
  given variable "$a" && kubectl start-pod && touch "$state/crashing" || return
  ! rotate && writes 0 && grep -q CrashLoopBackOff "$state/said" && ! grep -q -e --remote "$state/said" &&
    ! grep -q 'rollout restart' "$state/arguments"
}

needs_a_number() {
  reset
  for pods in 0 three 3-3; do ! run secret.sh "$pods" "$state/keys" && [ ! -e "$state/keys" ] || return; done
  run secret.sh 2 "$state/keys" && grep -q 'create secret.*cluster-1.key$' "$state/arguments"
}

# BusyBox has a `seq` without -f.
restarts_without_seq() {
  reset
  mkdir "$state/bin" && ln -s "$(type -P false)" "$state/bin/seq" || return
  PATH=$state/bin:$PATH run restart.sh voter && [ "$(grep -c 'is replaced and ready' "$state/said")" = 3 ]
}

try() {
  local name=$1
  shift
  if "$@" && [ ! -e "$state/faults" ] && [ -z "$(ls "$work/tmp")" ] && ! grep -qiE '[0-9a-f]{64}' "$state"/{said,arguments}; then
    echo "ok    $name"
  else
    failed=1
    echo "FAIL  $name"
    cat "$state"/{faults,said} 2>/dev/null
  fi
}

a=$("$cluster" token new) && b=$("$cluster" token new) && c=$("$cluster" token new) || exit
mark='\xef\xbb\xbf'

try "a comment first" rotates file "# the token of prod\n$a\n"
try "old tokens in comments" rotates file "#$b\n# ${c%????????}00000000\n$a# not $c\n"
try "a byte order mark, CRLF and quotes" rotates file "$mark\"$a\"\r\n"
try "lone CR, Latin-1 and the end mark of DOS" rotates file "# f\xfcr $b\r$a\xa0\r\x1a"
try "two files joined, the first without a line end" rotates file "# $b$mark$a\0"
try "UTF-16 as PowerShell writes it" rotates file "$mark# $b\r\n$a\r\n" UTF-16LE
try "UTF-16 without a mark, with typographic quotes and a wide blank" rotates file " \xe2\x80\x9c$a\xe2\x80\x9d\xe3\x80\x80$b" UTF-16BE
try "capitals, semicolons and a duplicate" rotates file "${a^^};'$b';$a"
try "a variable, whose comment goes on after a lone CR" rotates variable "# old\r$b\n$a"
try "an interruption in every round" resumes file "# the token of prod\n$a,$b\n"
try "refused: a line of an environment file" refuses file "export CLUSTER_TOKEN=$a\n"
try "refused: only a comment" refuses file "# $a\n"
try "refused: four tokens" refuses file "$a,$b,$c,$a"
try "refused: zeros from a crash" refuses file "$a\n\0\0\0\0"
try "refused: in a variable, what only a file may hold" refuses variable "$a\0"
try "refused: tokens under both keys" refuses file "$a" CLUSTER_TOKEN
try "a crashing pod is named, and nothing is restarted" names_a_crashing_pod
try "secret.sh needs a number of pods" needs_a_number
try "restart.sh needs no seq" restarts_without_seq
[ $failed = 0 ]
