# Helm installs, upgrades, rolls back and uninstalls the chart on a real API server with its controllers, at the
# restricted Pod Security level. There is no kubelet, so pods are admitted but never run: image.sh runs their commands.

CHART=src/deploy/chart

prepare() {
  from_debian openssl
  install_kubernetes
}

install_kubernetes() {
  from_conda_forge "$ROOT/build/helm" kubernetes-helm # 4 or later: Helm 3 cannot roll back to a claim that it has kept
  from_conda_forge "$ROOT/build/kubernetes" kubernetes-server kubernetes-client
}

start_kubernetes() {
  local token
  start_etcd
  export PATH=$ROOT/build/helm/bin:$ROOT/build/kubernetes/bin:$PATH KUBECONFIG=$PWD/kubeconfig HOME=$PWD
  openssl genrsa -out accounts.key 2048
  token=$(openssl rand -hex 16)
  printf '%s\n' "$token,admin,1,system:masters" "$(openssl rand -hex 16),team,2" >tokens
  kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 127.0.0.1 \
    --endpoint-reconciler-type none --service-cluster-ip-range 10.96.0.0/24 \
    --authorization-mode RBAC --cert-dir certs --token-auth-file tokens --service-account-issuer test \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key >api.log 2>&1 &
  kubectl config set-cluster test --server https://127.0.0.1:6443 --certificate-authority certs/apiserver.crt
  kubectl config set-credentials admin --token "$token"
  kubectl config set-context test --cluster test --user admin --namespace locks
  kubectl config use-context test
  wait_until kubectl get --raw /readyz
  # No kubelet renews a node's status, so its controller would soon call each one NotReady.
  kube-controller-manager --kubeconfig kubeconfig --secure-port 0 --leader-elect=false \
    --controllers '*,-node-lifecycle-controller' --flex-volume-plugin-dir plugins >controllers.log 2>&1 &
  kubectl create namespace locks
  kubectl label namespace locks pod-security.kubernetes.io/{enforce,warn}=restricted
  wait_until kubectl get serviceaccount default
  kubectl version
  helm version --short
}

has_pod() { kubectl get pods --selector "app.kubernetes.io/component=$1" --output name | grep .; }

# This changes if the claim is replaced, or is being deleted.
identify_claim() { kubectl get pvc lockdoctor --output 'jsonpath={.metadata.uid}{.metadata.deletionTimestamp}'; }

upgrade() { expect 0 'STATUS: deployed' helm upgrade lockdoctor $CHART "$@"; }

# Run the commands in the release's notes, from the line that matches FIRST to the one that matches LAST.
follow_notes() { # FIRST LAST
  helm get notes lockdoctor | sed -n "s|CHART|$CHART|; /$1/,/$2/p" | bash -eo pipefail
}

has_shell_pod() { kubectl get pods --selector job-name=lockdoctor-shell --output 'jsonpath={..command}' | grep sleep; }

verify() {
  local claim file
  start_kubernetes
  expect 1 'violates PodSecurity' kubectl run unrestricted --image none

  helm install lockdoctor $CHART --set 'check.schedule=* * * * *'
  wait_until has_pod check
  claim=$(identify_claim)
  follow_notes 'create job' 'create -f'
  wait_until has_shell_pod
  EDITOR='sed -i s/5m/6h/' follow_notes 'get configmap' reuse-values
  expect 0 'max_hold = "6h"' kubectl get configmap lockdoctor --output 'jsonpath={.data.*}'
  upgrade --set check.enabled=false,serve.enabled=true
  wait_until has_pod serve
  for file in "$CHART"/ci/*.yaml; do # the Prometheus operator's CRDs are not installed
    upgrade --values "$file" --set serviceMonitor.enabled=false,prometheusRule.enabled=false
  done
  upgrade --values $CHART/ci/platform-values.yaml
  wait_until has_pod serve,team=storage
  upgrade --set persistence.enabled=false
  helm rollback lockdoctor 1
  helm uninstall lockdoctor
  expect 0 "^$claim\$" identify_claim

  for file in src/docs/operating/{cronjob,deployment}.yaml; do
    kubectl apply --dry-run=server --warnings-as-errors --filename "$file"
  done
}
