#!/bin/sh
# Asks the nodes of this machine to stop: all of them, or the one with --node-id=N, or those with --process-role=R.
# A node ends when it has given up its leaderships and closed its logs.
node="" role=""
for option in "$@"; do
  case $option in
    --node-id=*) node=${option#*=} ;;
    --process-role=*) role=${option#*=} ;;
    *) echo "usage: $0 [--process-role=broker|controller] [--node-id=N]" >&2; exit 1 ;;
  esac
done
# words PID: the command line of a process, one word a line.
words() { tr '\0' '\n' < "/proc/$1/cmdline"; } 2>/dev/null
# settings PID FILE: the node's settings, one a line; the last of a key counts. Editors on Windows may have written
# FILE: with CR and LF, a byte order mark, or two bytes for each character. Variables override it, and --override both.
settings() {
  LC_ALL=C tr -d '\0\200-\377' < "$2" | tr '\r' '\n'
  echo
  for prefix in KAFKA KAFKA_CFG VLTAVA; do
    tr '\0' '\n' < "/proc/$1/environ" |
      sed -n -e "s/^${prefix}_NODE_ID=/node.id=/p" -e "s/^${prefix}_PROCESS_ROLES=/process.roles=/p"
  done
  words "$1" | sed 's/^--override=//'
} 2>/dev/null
property() { sed -n "s/^[[:space:]]*$1[[:space:]]*[=:[:space:]][[:space:]]*//p" | sed 's/[[:space:]]*$//' | tail -n 1; }
found=
# A node that was started through a link has the first 15 characters of its name.
for pid in $(pgrep -x vltava; pgrep -x kafka-server-st); do
  case $(words "$pid" | head -n 2 | tr '\n' ' ') in
    *vltava' server '|*vltava' server-start ') command=1,2 ;;
    *kafka-server-start' '?*|*kafka-server-start.sh' '?*) command=1 ;;
    *) continue ;;
  esac
  # The first word after the command that is neither an option nor the value of --override.
  file=$(words "$pid" | sed -e "${command}d" -e '/^--override$/{N;d;}' -e '/^-/d' | head -n 1)
  case $file in /*) ;; *) file=$(readlink "/proc/$pid/cwd")/$file ;; esac
  [ -z "$node" ] || [ "$(settings "$pid" "$file" | property node.id)" = "$node" ] || continue
  case ,$(settings "$pid" "$file" | property process.roles | tr -d ' '), in *,"$role",*) ;; *) [ -z "$role" ] || continue ;; esac
  kill -s TERM "$pid" && found=1
done
[ -n "$found" ] || { echo "No kafka server to stop"; exit 1; }
