#!/usr/bin/env bash
# A Kubernetes of one node for the tests: apiserver, controllers, scheduler, kubelet, containerd and CoreDNS.
# tests/README.md lists what it needs. RAFT_TEST_HELM names the directory for its images, volumes and logs.
#
#   node.sh up REQUIREMENTS...    start it, with wheels for each argument, which is the text of a requirements file
#   node.sh build NAME FILE DIR   build the image localhost/NAME from a Dockerfile and its context, and load it
#   node.sh exec COMMAND...       run a command on the node, where it reaches the pods and resolves their names
#   node.sh down                  end everything, and remove the volumes and cgroups
#
# The node has its own network, mount, process and cgroup namespaces, and no route to the host or beyond. It sees the
# kernel's settings read-only, except those of its network. No image is pulled: Debian with conda-forge's Python stands
# in for the Dockerfile's base.
#
# A pod gets a new address in 10.244.0.0/24 at each start, and the DNS caches the old one for 30 seconds. There is no
# kube-proxy, so only headless services work. A volume is a directory of root with a lost+found, and is never used twice.
# shellcheck disable=SC2016  # the single quotes are for sh and apt
set -euo pipefail

die() { echo "node.sh: $*" >&2 && exit 2; }

dir=${RAFT_TEST_HELM:?}
prefix=raft-kubernetes-$(cksum <<<"$dir" | cut -d ' ' -f 1)
programs=$(dirname "$(command -v kubelet)")
self=$(realpath "$0")
node=$dir/node
address=10.244.0.1
clean=(env -i "PATH=$programs:/usr/sbin:/usr/bin" LANG=C.UTF-8 "HOME=$node" "KUBECONFIG=$node/kubeconfig" "RAFT_TEST_HELM=$dir")

init() { # the host's id of the node's PID 1
  local pid
  while read -r pid; do
    if grep -qs '^NSpid:.*[[:space:]]1$' "/proc/$pid/status"; then echo "$pid" && return; fi
  done < <(cat "$(grep -s /pids/ "$node/cgroups")/cgroup.procs" 2>/dev/null)
  return 1
}
inside() {
  local pid
  pid=$(init) || die "the node does not run"
  nsenter -t "$pid" -m -u -i -n -p "${clean[@]}" env -C "$PWD" "$@"
}
eventually() { # WHAT CMD...
  local i
  for ((i = 0; i < 240; i++)); do
    if ("${@:2}") >/dev/null 2>&1; then return; fi
    sleep 1
  done
  die "$1: see $node/log"
}
builder() { # buildah, without a network, and with mounts that end with it
  mkdir -p "$dir/buildah/lib"
  "${clean[@]}" BUILDAH_ISOLATION=chroot unshare --net --mount sh -ec \
    'mount -t tmpfs tmpfs /run; mount --bind "$0/lib" /var/lib; exec buildah --root "$0/root" --storage-driver overlay "$@"' "$dir/buildah" "$@"
}

base_images() { # REQUIREMENTS...
  local base=$dir/base mirror suite requirements
  if cmp -s "$dir/base.done" <<<"$*"; then return; fi
  suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
  mirror=$(apt-get indextargets --format '$(REPO_URI)' "Release: $suite" 'Origin: Debian' | sed -n 1p)
  [ -n "$mirror" ] || die "apt knows no mirror of Debian $suite: run apt-get update"
  rm -rf --one-file-system "$base" && mkdir -p "$base"
  unshare -m debootstrap --variant=minbase "$suite" "$base/root" "$mirror" >"$dir/debootstrap.log" 2>&1 ||
    die "debootstrap failed: see $dir/debootstrap.log"
  micromamba create --quiet --yes --always-copy --prefix "$base/root/opt/python" --relocate-prefix /opt/python \
    --channel conda-forge python=3.15 pip >/dev/null
  ln -s /opt/python/bin/{python,python3,python3.15,pip} "$base/root/usr/local/bin/"
  for requirements; do
    python3.15 -m pip download --quiet --disable-pip-version-check --only-binary :all: --dest "$base/root/srv/wheels" \
      --requirement /dev/stdin <<<"$requirements"
  done
  printf '[global]\nno-index = true\nfind-links = /srv/wheels\n' >"$base/root/etc/pip.conf"
  rm -rf "$base"/root/{var/cache/apt/archives/*.deb,var/lib/apt/lists/*,usr/share/{doc,man,locale},dev/*}
  cp "$(command -v catatonit)" "$base/pause"
  printf 'FROM scratch\nCOPY root /\nENV PATH=/usr/local/bin:/usr/sbin:/usr/bin LANG=C.UTF-8\n' >"$base/python.txt"
  printf 'FROM scratch\nCOPY pause /\nUSER 65535\nENTRYPOINT ["/pause", "-P"]\n' >"$base/pause.txt"
  builder build --quiet --pull-never --tag localhost/python --file "$base/python.txt" "$base" >/dev/null
  builder build --quiet --pull-never --tag localhost/pause --file "$base/pause.txt" "$base" >/dev/null
  builder push --quiet localhost/pause "docker-archive:$base/pause.tar:localhost/pause:latest"
  rm -rf --one-file-system "${base:?}/root"
  echo "$*" >"$dir/base.done"
}

configure() {
  local token
  token=$(openssl rand -hex 16)
  mkdir -p "$node"/{lib,log,cni,volumes,cgroup}
  openssl req -x509 -newkey rsa:2048 -nodes -days 30 -subj /CN=node -keyout "$node/node.key" -out "$node/node.crt" \
    -addext "subjectAltName=IP:$address,IP:10.96.0.1,DNS:kubernetes.default.svc" 2>/dev/null
  echo "$token,admin,1,system:masters" >"$node/tokens.csv"
  echo "nameserver $address" >"$node/resolv.conf"
  printf '127.0.0.1 localhost\n%s node\n' "$address" >"$node/hosts"
  install -m 600 /dev/stdin "$node/kubeconfig" <<END
{apiVersion: v1, kind: Config, current-context: node, contexts: [{name: node, context: {cluster: node, user: admin}}],
 clusters: [{name: node, cluster: {server: "https://$address", certificate-authority: "$node/node.crt"}}],
 users: [{name: admin, user: {token: "$token"}}]}
END
  sed -i '1i ---' "$node/kubeconfig" # or it would be read as JSON
  cat >"$node/containerd.toml" <<END
version = 2
[plugins."io.containerd.internal.v1.opt"]
path = "/var/lib/containerd/opt"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:latest"
restrict_oom_score_adj = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$node/cni"}
END
  cat >"$node/cni/pods.conflist" <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods", "isDefaultGateway": true,
 "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}]}
END
  cat >"$node/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: $address
authentication: {anonymous: {enabled: false}, webhook: {enabled: false}, x509: {clientCAFile: "$node/node.crt"}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$address]
clusterDomain: cluster.local
resolvConf: ""
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
volumePluginDir: /var/lib/kubelet/volume-plugins
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
makeIPTablesUtilChains: false
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
protectKernelDefaults: true
evictionHard: {nodefs.available: 1Gi, imagefs.available: 1Gi}
imageGCHighThresholdPercent: 100
END
  cat >"$node/Corefile" <<END
cluster.local in-addr.arpa {
  bind $address
  errors
  kubernetes {
    kubeconfig $node/kubeconfig node
    ttl 30
  }
  cache 30
}
. {
  bind $address
  template ANY ANY {
    rcode NXDOMAIN
  }
}
END
}

volumes() {
  local i
  echo '{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
    "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true,
    "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}}'
  for i in {01..40}; do
    install -d -m 755 "$node/volumes/$i" && install -d -m 700 "$node/volumes/$i/lost+found"
    echo '{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "volume-'"$i"'"}, "spec": {
      "storageClassName": "local", "capacity": {"storage": "100Gi"}, "accessModes": ["ReadWriteOnce"],
      "local": {"path": "'"$node/volumes/$i"'"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
      {"key": "kubernetes.io/hostname", "operator": "In", "values": ["node"]}]}]}}}}'
  done
}

load() { inside ctr --namespace k8s.io images import - <"$1" >/dev/null; }

command=${1:-} && shift || true
case $command in
  up)
    if init >/dev/null; then die "a node runs in $dir; end it with: $self down"; fi
    "$self" down
    base_images "$@"
    configure
    setsid -f "${clean[@]}" "$self" _boot </dev/null >>"$node/log/boot.log" 2>&1
    eventually "containerd has not started" load "$dir/base/pause.tar"
    eventually "the node is not ready" inside kubectl wait --for condition=Ready node/node --timeout 1s
    eventually "the controllers have not started" inside kubectl get serviceaccount default
    volumes | inside kubectl create --filename - >/dev/null
    ;;
  _boot) # into a cgroup below the present one, in each hierarchy
    while IFS=: read -r _ name path; do
      name=${name#name=} && parent=/sys/fs/cgroup/${name:-unified}${path%/}
      [ -d "$parent" ] || continue
      mkdir "$parent/$prefix" && echo "$parent/$prefix" >>"$node/cgroups"
      if [ "$name" = cpuset ]; then for file in cpuset.{cpus,mems}; do cat "$parent/$file" >"$parent/$prefix/$file"; done; fi
      echo $$ >"$parent/$prefix/cgroup.procs"
    done <<<"$(cat /proc/self/cgroup)"
    exec unshare --net --mount --uts --ipc --cgroup --pid --fork --kill-child --mount-proc catatonit -- "$self" _node
    ;;
  _node)
    [ "$PPID" = 1 ] && [ "$(cat /proc/1/comm)" = catatonit ] || die "only up may run this"
    mount -t tmpfs tmpfs "$node/cgroup"
    while read -r group; do
      name=${group#/sys/fs/cgroup/} && name=${name%%/*}
      mkdir "$node/cgroup/$name" && mount --bind "$group" "$node/cgroup/$name"
    done <"$node/cgroups"
    umount --recursive /sys && mount -t sysfs -o ro sysfs /sys
    mount --no-mtab --move "$node/cgroup" /sys/fs/cgroup
    mount --bind /proc/sys /proc/sys && mount --bind /proc/sys/net /proc/sys/net && mount -o remount,bind,ro /proc/sys
    mount -t tmpfs tmpfs /run
    # The kubelet would change these for the whole host. It gets plain files with the values that it wants.
    for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1,keys/root_max{keys=1000000,bytes=25000000}}; do
      file=$(mktemp -p /run) && echo "${setting#*=}" >"$file" && mount --bind "$file" "/proc/sys/${setting%=*}"
    done
    mount --bind "$node/lib" /var/lib
    mount --bind "$node/log" /var/log
    mount --bind "$node/resolv.conf" /etc/resolv.conf
    mount --bind "$node/hosts" /etc/hosts
    mount --make-rshared / # among this namespace and the pods': unshare has cut it off from the host's
    hostname node
    ip link set lo up
    ip link add pods address 02:00:00:00:00:01 up type bridge
    ip address add "$address/24" dev pods
    ip address add 10.96.0.1/32 dev lo # the service "kubernetes"
    start() { while true; do "$@" || sleep 2; done >>"/var/log/$1.log" 2>&1 & }
    start etcd --data-dir /var/lib/etcd --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
      --listen-peer-urls http://127.0.0.1:2380
    start containerd --config "$node/containerd.toml"
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$address" --secure-port 443 \
      --tls-cert-file "$node/node.crt" --tls-private-key-file "$node/node.key" --token-auth-file "$node/tokens.csv" \
      --kubelet-client-certificate "$node/node.crt" --kubelet-client-key "$node/node.key" --authorization-mode RBAC \
      --service-account-key-file "$node/node.key" --service-account-signing-key-file "$node/node.key" \
      --service-account-issuer "https://$address" --service-cluster-ip-range 10.96.0.0/24
    eventually "the apiserver has not started" kubectl get --raw /readyz
    start kube-controller-manager --kubeconfig "$KUBECONFIG" --secure-port 0 --leader-elect=false --root-ca-file "$node/node.crt" \
      --service-account-private-key-file "$node/node.key" --flex-volume-plugin-dir /var/lib/kubelet/volume-plugins
    start kube-scheduler --kubeconfig "$KUBECONFIG" --secure-port 0 --leader-elect=false
    start kubelet --kubeconfig "$KUBECONFIG" --config "$node/kubelet.yaml" --node-ip "$address"
    start coredns -conf "$node/Corefile"
    wait
    ;;
  build)
    [ $# = 3 ] || die "usage: build NAME FILE DIR"
    builder tag localhost/python "localhost/$(grep -om 1 'python:[^ ]*' "$2")"
    builder build --pull-never --tag "localhost/$1" --file "$2" "$3" >"$dir/build.log" 2>&1 || die "the build failed: see $dir/build.log"
    rm -f "$dir/image.tar"
    builder push --quiet "localhost/$1" "docker-archive:$dir/image.tar:localhost/$1"
    load "$dir/image.tar" && rm "$dir/image.tar"
    ;;
  exec) inside "$@" ;;
  down) # the end of PID 1 ends every process of the node, and with them its namespaces and mounts
    if pid=$(init); then kill -KILL "$pid"; fi
    if [ -e "$node/cgroups" ]; then
      while read -r group; do
        if [ -d "$group" ]; then eventually "$group is still in use" find "$group" -depth -type d -exec rmdir {} +; fi
      done <"$node/cgroups"
    fi
    rm -rf --one-file-system "${node:?}"
    ;;
  *) die "there is no command '$command'" ;;
esac
