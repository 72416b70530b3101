#!/usr/bin/env bash
# Backs up each tenant under `etcdctl lock`. service.py describes the protocol.
export ETCDCTL_ENDPOINTS=$1

back_up() { # TENANT ITEMS
  local result=busy
  # etcdctl prints the key once it holds the lock, and releases it when it is told to stop.
  exec {output}< <(exec etcdctl lock "/backups/$1" 2>/dev/null)
  if read -r -t 5 -u "$output" _; then
    if [ "$2" = 0 ]; then
      echo "empty $!"
      return # the bug: the lock is not released
    fi
    sleep "0.$2"
    result=done
  fi
  kill $!
  wait $!
  exec {output}<&-
  echo "$result"
}

while read -r tenant items; do back_up "$tenant" "$items"; done
