# buildah builds deploy/Containerfile, and bubblewrap runs the image with the chart's arguments and mounts.
# Debian with conda-forge's Python stands in for the base image, so no container registry is needed.

buildah() { command buildah --root "$PWD/images" --runroot "$PWD/run" --storage-driver vfs "$@"; }

prepare() {
  local base
  from_debian bubblewrap buildah curl jq mmdebstrap procps python3-aiosmtpd
  from_conda_forge "$ROOT/build/helm" kubernetes-helm
  create_debian
  rm -r root/usr/local
  from_conda_forge "$PWD/root/usr/local" --always-copy --relocate-prefix /usr/local python=3.15
  base=$(buildah from scratch)
  buildah add --quiet "$base" root /
  buildah config --env PATH=/usr/local/bin:/usr/sbin:/usr/bin "$base"
  buildah commit --quiet --rm "$base" localhost/python
  buildah build --format docker --isolation chroot --pull-never --build-arg PYTHON=localhost/python \
    --file src/deploy/Containerfile --tag lockdoctor src >build.log
  buildah inspect --type image lockdoctor | jq .Docker.config >image.json
  ln -s "$(buildah mount "$(buildah from --pull-never localhost/lockdoctor)")" image
  mkdir image/etc/{lockdoctor,etcd-password}
}

# Replace this shell with a container. Like a pod, it has a read-only root, no capabilities and a new host name.
exec_container() { # COMMAND...
  local variables user
  mapfile -t variables < <(jq -r '.Env[]' image.json)
  user=$(jq -r .User image.json)
  chgrp -R 10001 state && chmod -R g+rwX state && chmod g+s state # what a kubelet does for fsGroup
  exec env -i "${variables[@]}" HOME=/ \
    LOCKDOCTOR_NOTIFY='mailto://127.0.0.1:25?from=lockdoctor@example.org&to=oncall@example.org' \
    bwrap --ro-bind image / --dev /dev --proc /proc --perms 1777 --tmpfs /tmp --chdir / \
    --ro-bind config /etc/lockdoctor --ro-bind secret /etc/etcd-password --bind state /var/lib/lockdoctor \
    --unshare-pid --as-pid-1 --unshare-uts --hostname "pod-$RANDOM" \
    setpriv --reuid "${user%:*}" --regid "${user#*:}" --clear-groups --no-new-privs --bounding-set -all --inh-caps -all "$@"
}

exec_pod() { # HELM_FLAG...
  local words
  mapfile -t words < <(
    jq -r '.Entrypoint[]' image.json
    "$ROOT/build/helm/bin/helm" template src/deploy/chart "$@" | sed -n '/^ *args:/,/^ *env:/s/^ *- //p'
  )
  exec_container "${words[@]}"
}

# A hold's age grows from one check to the next only if each reads the history of the last.
is_leak_mailed() { (exec_pod); list_subjects | grep CRITICAL; }

is_leak_exported() { curl --silent 127.0.0.1:9817/metrics | grep '^lockdoctor_status.* 2'; }

verify() {
  local server health_check
  mkdir config secret state
  install -m 0440 -g 10001 /dev/stdin secret/password <<<secret
  cat >config/lockdoctor.toml <<'EOF'
[connection]
endpoints = ["127.0.0.1:2379"]
user = "lockdoctor"
password_file = "/etc/etcd-password/password"

[[prefix]]
prefix = "/my-lock/"
max_hold = "10s"
EOF
  start_etcd
  enable_auth
  start_mail_server
  leak_lock

  expect 3 'UNKNOWN.*history is empty' exec_pod --set persistence.enabled=false
  expect 0 UNKNOWN list_subjects
  rm -r state/* mail/new/*

  expect 3 'UNKNOWN.*history is empty' exec_pod
  wait_until is_leak_mailed
  expect 2 'CRITICAL - /my-lock/orders leaked' exec_pod
  [ "$(list_subjects | grep -c CRITICAL)" = 1 ] || fail "a new pod repeated the notification"

  mapfile -t health_check < <(jq -r '.Healthcheck.Test[1:][]' image.json)
  expect 1 'Connection refused' exec_container "${health_check[@]}"
  exec_pod --set check.enabled=false,serve.enabled=true &
  server=$!
  wait_until is_leak_exported
  (exec_container "${health_check[@]}")
  kill $(ps -o pid= --ppid $server) # as PID 1, it stops only if it handles SIGTERM
  wait_until test ! -e /proc/$server

  kill -KILL "$etcd_pid"
  rm mail/new/*
  expect 3 UNKNOWN exec_pod --set 'check.args={--quiet}'
  expect 0 UNKNOWN list_subjects
}
