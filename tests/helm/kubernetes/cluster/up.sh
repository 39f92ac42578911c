#!/bin/bash
# Start a real Kubernetes cluster from packages, isolated from the machine. See ../README.md.
#
#   up.sh [NODES]      default: 3
set -euo pipefail
. "$(dirname "$0")/common.sh"
nodes=${1:-3} version=${KUBE_VERSION:-1.34}
[ ! -e "$STATE" ] || { echo "$STATE exists; run down.sh first" >&2; exit 1; }
for controller in $CONTROLLERS; do
    grep -q "^[0-9]*:$controller:" /proc/self/cgroup || { echo "this needs cgroup v1, with $controller mounted alone; name another cluster with CONTEXT" >&2; exit 2; }
done

need_debian containerd runc containernetworking-plugins iptables conntrack iproute2 procps openssl gcc libc6-dev
mkdir -p "$CACHE/images"
if [ ! -x "$CACHE/tools/bin/helm3" ]; then
    command -v micromamba > /dev/null || { echo "install micromamba, or name a cluster with CONTEXT" >&2; exit 2; }
    rm -rf "$CACHE/tools" "$CACHE/helm3"   # of an interrupted installation
    micromamba create -y -q -p "$CACHE/tools" -c conda-forge \
        "kubernetes-server=$version" "kubernetes-node=$version" "kubernetes-client=$version" kubernetes-helm=4 etcd coredns \
        actionlint
    micromamba create -y -q -p "$CACHE/helm3" -c conda-forge kubernetes-helm=3
    ln -s "$CACHE/helm3/bin/helm" "$CACHE/tools/bin/helm3"
fi

# Each pod needs a "pause" container, which only holds its namespaces.
if [ ! -e "$CACHE/images/pause.tar" ]; then
    (
        mkdir -p "$CACHE/pause" && cd "$CACHE/pause"
        gcc -static -Os -s -x c -o pause - <<'END'
#include <signal.h>
#include <unistd.h>
static void leave(int number) { _exit(0); }
int main(void) { signal(SIGTERM, leave); signal(SIGINT, leave); signal(SIGCHLD, SIG_IGN); for (;;) pause(); }
END
        tar -cf layer.tar pause
        printf '{"architecture": "%s", "os": "linux", "config": {"Entrypoint": ["/pause"], "User": "65535:65535"},
            "rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]}}' \
            "$(dpkg --print-architecture)" "$(sha256sum < layer.tar | cut -d' ' -f1)" > config.json
        echo '[{"Config": "config.json", "RepoTags": ["localhost/pause:1"], "Layers": ["layer.tar"]}]' > manifest.json
        tar -cf "$CACHE/images/pause.tar" manifest.json config.json layer.tar
    )
fi
echo "packages are ready after $SECONDS s"

mkdir -m 700 "$STATE"
for controller in $CONTROLLERS; do
    own=$(sed -n "s/^[0-9]*:$controller://p" /proc/self/cgroup)
    echo "/sys/fs/cgroup/${controller#name=}${own%/}/$GROUP" > "$STATE/cgroup-$controller"
done
# One certificate and one administrator's token serve all components. Only the cluster's namespaces reach the API.
openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=lab -addext "subjectAltName=IP:$LAN.1" \
    -keyout "$STATE/api.key" -out "$STATE/api.crt" 2> /dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" > "$STATE/tokens.csv"
(umask 077; cat > "$KUBECONFIG") <<END
apiVersion: v1
kind: Config
current-context: lab
clusters: [{name: lab, cluster: {server: "https://$LAN.1:6443", certificate-authority: "$STATE/api.crt"}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: lab, context: {cluster: lab, user: admin}}]
END

boot control
# The cluster's own control group gets the CPU weight of one process for each host.
echo $((1024 * (nodes + 1))) > "$(cat "$STATE/cgroup-cpu")/cpu.shares"
for number in $(seq "$nodes"); do start_node "$number"; done
for number in $(seq "$nodes"); do retry 300 on control kubectl wait --for=condition=Ready "node/node$number"; done
retry 120 on control kubectl get serviceaccount default

# Fifty volumes per node. They keep their data when their claim is deleted.
{
    echo '{apiVersion: storage.k8s.io/v1, kind: StorageClass, provisioner: kubernetes.io/no-provisioner,
        volumeBindingMode: WaitForFirstConsumer,
        metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}'
    for number in $(seq "$nodes"); do for volume in $(seq 50); do
        mkdir -p "$STATE/node$number/lib/volumes/$volume"
        echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: node$number-$volume}, spec: {storageClassName: local,
  capacity: {storage: 10Gi}, accessModes: [ReadWriteOnce], local: {path: /var/lib/volumes/$volume},
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [
    {key: kubernetes.io/hostname, operator: In, values: [node$number]}]}]}}}}"
    done; done
} | sed '1i ---' | on control kubectl apply -f - > /dev/null
echo "$nodes node(s) are ready after $SECONDS s. Try: $HERE/in.sh kubectl get nodes"
