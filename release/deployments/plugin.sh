# deploy/kubectl-lockdoctor searches nodes through a real API server with its controllers, for a lock in a real etcd with
# TLS and logins. A node is a PID and a mount namespace, and each pod has a network namespace. kubelet.py runs the pods.

source "$HERE/chart.sh"

LOCKS=10.9.0.1:2479
LOCK='/my-lock/$(ETCDCTL_USER) "a" $$b' # the shell, JSON and the kubelet must all leave it alone
APP_LOGS='kubectl logs -n shop orders-7f -c app'

prepare() {
  from_debian bubblewrap iproute2 jq openssl procps shellcheck
  install_kubernetes
  (cd "$ROOT" && .venv/bin/python -c 'from tests.support.go_programs import build; print(build("lockclient"))') |
    xargs -I {} cp {} app
}

add_network() { # NAME
  networks=$((${networks:-1} + 1))
  ip netns add "$1"
  ip link add "veth$networks" type veth peer name eth0 netns "$1"
  ip link set "veth$networks" master bridge up
  ip -n "$1" address add "10.9.0.$networks/24" dev eth0
  ip -n "$1" link set eth0 up
}

start_locks() {
  ip link add bridge type bridge
  ip address add 10.9.0.1/24 dev bridge
  ip link set bridge up
  openssl req -x509 -newkey rsa:2048 -noenc -subj /CN=etcd -addext subjectAltName=IP:10.9.0.1 \
    -keyout etcd.key -out ca.pem 2>/dev/null
  etcd --data-dir locks --bcrypt-cost 4 --cert-file ca.pem --key-file etcd.key --listen-peer-urls http://127.0.0.1:2480 \
    --listen-client-urls https://$LOCKS --advertise-client-urls https://$LOCKS >locks.log 2>&1 &
  ETCDCTL=(etcdctl --endpoints "https://$LOCKS" --cacert ca.pem --dial-timeout 60s --command-timeout 60s)
  wait_until "${ETCDCTL[@]}" endpoint health
  enable_auth
}

add_node() { # NAME LABEL...
  mkdir -p "$1/log/pods" "$1/log/containers"
  unshare --pid --kill-child --mount-proc sh -ec "mount --bind $1/log /var/log; exec sleep infinity" &
  wait_until pgrep --parent $! --exact sleep
  cp wait.log "$1.pid"
  kubectl create --filename - <<<"{\"apiVersion\": \"v1\", \"kind\": \"Node\", \"metadata\": {\"name\": \"$1\"}, \"status\": {
    \"conditions\": [{\"type\": \"Ready\", \"status\": \"True\"}], \"daemonEndpoints\": {\"kubeletEndpoint\": {\"Port\": 10250}},
    \"addresses\": [{\"type\": \"InternalIP\", \"address\": \"127.0.0.1\"}]}}"
  kubectl label node "$1" "name=$1" "${@:2}"
}

on_node() { nsenter --target "$(cat "$1.pid")" --pid --mount env --chdir "$PWD" "${@:2}"; }

# Run a Go client that never unlocks, as an unprivileged user in a pod. Its CA is only in its own file system.
start_app() { # NODE POD
  local pid uid container
  uid=$(cat /proc/sys/kernel/random/uuid) container=$(openssl rand -hex 32)
  on_node "$1" nsenter --net="/run/netns/$2" unshare --pid --kill-child --mount-proc sh -ec '
    mount -t tmpfs pod /mnt; cp app ca.pem /mnt; cd /
    exec setpriv --reuid 1000 --regid 1000 --clear-groups /mnt/app "$@"' sh \
    forget --name "$LOCK" --ttl 6 --endpoints "https://$LOCKS" --cacert /mnt/ca.pem --user root:secret 2>&1 | cat >"$2.log" &
  wait_until on_node "$1" pgrep --exact app
  pid=$(cat wait.log)
  mkdir "$1/log/pods/shop_$2_$uid"
  touch "$1/log/containers/$2_shop_app-$container.log"
  # From the cgroup namespace of another pod, the path is relative.
  echo "0::/../../kubepods-burstable-pod${uid//-/_}.slice/cri-containerd-$container.scope" >"$2.cgroup"
  on_node "$1" mount --no-canonicalize --bind "$2.cgroup" "/proc/$pid/cgroup"
}

install_chart() {
  cat >lockdoctor.toml <<EOF
[connection]
endpoints = ["https://$LOCKS"]
cacert = "/etc/etcd-tls/ca.pem"
password_file = "../etcd-login/password"

[[prefix]]
prefix = "/my-lock/"
EOF
  cat >values.yaml <<'EOF'
check: {schedule: "0 0 1 1 *"}
env:
  - {name: ETCDCTL_USER, value: lockdoctor}
  - {name: LOCKDOCTOR_NOTIFY, valueFrom: {secretKeyRef: {name: login, key: notify}}}
envFrom: [{secretRef: {name: web}}]
files:
  - {secret: login, path: /etc/etcd-login}
  - {configMap: ca, path: /etc/etcd-tls}
  - {secret: web, path: /etc/web}
EOF
  kubectl create secret generic login --from-literal password=secret --from-literal notify=other-secret
  kubectl create secret generic web --from-literal users=other-secret
  kubectl create configmap ca --from-file ca.pem
  helm install lockdoctor $CHART --values values.yaml --set-file config=lockdoctor.toml >/dev/null
}

search() { kubectl lockdoctor "$LOCK" "$@" 2>&1 | tee output; }

said() { grep -Eq -- "$1" output || fail "no line matches: $1"; }

is_clean() { [ -z "$(kubectl get jobs,pods --output name)" ]; }

is_searching() { kubectl get pods --output name | grep .; }

set_fault() { kubectl label --overwrite node "$1" "fault=$2"; }

verify() {
  local node fault plugin
  shellcheck src/deploy/kubectl-lockdoctor
  start_kubernetes
  export PATH=$PWD/src/deploy:$PATH
  mkdir -p /run/netns && mount -t tmpfs netns /run/netns
  start_locks
  for node in node-{1..7} orders-7f orders-9c; do add_network "$node"; done
  for node in node-{1..7}; do add_node "$node"; done
  start_app node-6 orders-7f
  wait_until grep locked orders-7f.log
  start_app node-2 orders-9c
  wait_until has_waiter
  "$ROOT/.venv/bin/python" "$HERE/kubelet.py" >kubelet.log 2>&1 &

  expect 3 'No release of the lockdoctor chart' search
  install_chart
  expect 3 'violates PodSecurity "restricted' search
  kubectl label --overwrite namespace locks pod-security.kubernetes.io/{enforce,warn}=baseline
  expect 3 'needs the label pod-security.kubernetes.io/enforce=privileged' search
  is_clean || fail "a refused search left objects"
  verify_debug_container

  # The holder's node has the only report. The waiter's is searched in vain.
  expect 0 '^Searched 7 of 7 nodes. The holder is on node-6.$' search
  [ "$(grep '^==>' output)" = '==> node-6 <==' ] || fail "another node has a report"
  said '^Holder: +app \(pid [0-9]+, user 1000, pod shop/orders-7f,'
  said "^Log: +$APP_LOGS\$"
  ! grep 'Not read\|could not be read' output || fail "the pod lacks a privilege"
  [ "$(sort -n pod-counts | tail -1)" = 5 ] || fail "it did not run five pods at a time"
  ! grep -r 'other-secret\|"secretKeyRef\|"secretRef\|"persistentVolumeClaim\|kube-api-access' pods || fail "a pod got more than the login"
  wait_until is_clean
  expect 1 '^The holder was not found.$' search --selector 'name in (node-1, node-2)' -- --window 0
  said '^Searched 2 of 2 nodes.$'

  # Each privilege is needed, and without a capability the node is named.
  for fault in no-SYS_PTRACE no-DAC_READ_SEARCH; do
    set_fault node-6 $fault
    expect 3 '^A process could not be read on node-6.$' search -l name=node-6 -- --window 0
  done
  set_fault node-6 no-hostPID
  expect 1 '^The holder was not found.$' search -l name=node-6 -- --window 0
  set_fault node-6 none

  # No broken node hides the holder, or counts as searched.
  set_fault node-1 silent
  set_fault node-2 ImagePullBackOff
  set_fault node-3 OutOfpods
  set_fault node-4 OOMKilled
  kubectl patch node node-5 --subresource status --patch '{"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}'
  kubectl label node node-7 kubernetes.io/os=windows
  expect 0 '^Searched 1 of 7 nodes. The holder is on node-6.$' search --timeout 30 -- --window 0
  said '^node-1: not searched: after 30s, its pod did not start$'
  said '^node-2: not searched: ImagePullBackOff: Back-off pulling image$'
  said '^node-3: not searched: OutOfpods$'
  said '^node-4: not searched: it ran out of memory'
  said '^node-5: not searched: it is not Ready$'
  said '^node-7: not searched: it does not run Linux$'
  expect 3 '^node-6: not searched: .*No lock, key or lease named' kubectl lockdoctor /my-lock/typo -l name=node-6
  expect 3 '^node-6: not searched: .*rejected the user name or password' search -l name=node-6 -- --user lockdoctor:wrong
  expect 3 'No node matches name=none' search -l name=none
  wait_until is_clean

  # After a signal it deletes its pod at once, and after SIGKILL the Job's controller does.
  set -m # or a job in the background would ignore SIGINT
  for fault in INT TERM HUP KILL; do
    kubectl lockdoctor "$LOCK" -l name=node-1 --timeout "$([ $fault = KILL ] && echo 20 || echo 9999)" >output &
    plugin=$!
    wait_until is_searching
    kill -$fault -- -$plugin
    wait $plugin && fail "SIG$fault ended it with 0"
    [ $fault = KILL ] || said '^Searched 0 of 1 nodes.$'
    wait_until is_clean
  done
  set +m

  # An administrator of the namespace may not list nodes, and a quota refuses everyone.
  kubectl create rolebinding team --clusterrole admin --user team
  kubectl config set-credentials team --token "$(tail -1 tokens | cut -d, -f1)"
  kubectl config set-context team --cluster test --user team
  expect 3 'nodes is forbidden' search --context team --namespace locks
  kubectl create quota none --hard pods=0
  wait_until sh -c 'kubectl get quota none --output "jsonpath={.status.hard}" | grep pods'
  expect 3 'exceeded quota' search
  kubectl delete quota none

  helm install second $CHART --values values.yaml --set-file config=lockdoctor.toml \
    --set check.enabled=false,serve.enabled=true >/dev/null
  expect 2 'Choose one with --release: lockdoctor, second' search
  expect 0 'The holder is on node-6' search --release second -l name=node-6 -- --window 0
}

# The manual's `kubectl debug`: the API server's answer at each level, and its command with that container's privileges.
verify_debug_container() {
  local manual words
  manual=$(sed -n '/^echo .*root.json$/,/^```$/{/^```/!p}' src/docs/guides/processes.md | sed 's/ -it / --attach=false /; s/IMAGE/none/')
  kubectl run orders-7f --image none --overrides '{"spec": {"containers": [{"name": "app", "image": "none"}]}}'
  expect 1 'violates PodSecurity "baseline.*SYS_PTRACE' bash -ec "$manual"
  kubectl label --overwrite namespace locks pod-security.kubernetes.io/{enforce,warn}=privileged
  bash -ec "$manual"
  mapfile -t words < <(kubectl get pod orders-7f --output json | jq -r '.spec.ephemeralContainers[0].command[1:][]' |
    sed "s|etcd:2379|$LOCKS|; s|/etc/etcd/ca.pem|/mnt/ca.pem|; s|^orders\$|lockdoctor:secret|")
  expect 1 'app \(pid 1, ' on_node node-6 sh -c 'exec nsenter --target "$(pgrep --exact app)" --pid --net unshare --mount-proc "$@"' sh \
    setpriv --bounding-set -all,+sys_ptrace,+dac_read_search --inh-caps -all \
    env PYTHONPATH=src "$ROOT/.venv/bin/lockdoctor" "${words[@]}" --no-history
  kubectl delete pod orders-7f
}
