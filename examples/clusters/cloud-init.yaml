#cloud-config
# Sets up one node with the boot line, on an image that has Python 3.15 and the package. Write your cluster.toml into this
# file, and make the certificates as in docs/how-to/by-hand.md. Then make each machine's user data:
#
#   bash -eo pipefail -c 'umask 077; ls pki/n1/node.key; tls=$(tar -C pki/n1 -cz . | base64 -w0); sed "/^ /s/NODE_NAME/n1/; /^ /s|NODE_TLS|$tls|" cloud-init.yaml >n1.yaml'
#
# The result has the node's key, which controls the cluster, and most clouds give the user data to every process on the
# machine. If others run programs there, fetch /run/raftnode-tls.tar.gz from your store of secrets instead.
#
# Make the user data again after each change of cluster.toml, each renewal and each new token. Otherwise, a new machine
# may form a second cluster, have an expired certificate, or refuse the token.

write_files:
  - path: /etc/raftnode/cluster.toml
    content: |
      [cluster]
      name = "prod"

      [[node]]
      id = 1
      name = "n1"
      address = "10.0.0.11:7001"

      [[node]]
      id = 2
      name = "n2"
      address = "10.0.0.12:7001"

      [[node]]
      id = 3
      name = "n3"
      address = "10.0.0.13:7001"

  - path: /etc/systemd/system/raftnode.service.d/boot.conf
    content: |
      [Service]
      ExecStart=
      ExecStart=raftnode run --cluster-file /etc/raftnode/cluster.toml --name NODE_NAME --data-dir /var/lib/raftnode

  # Not into /var/lib/raftnode, because cloud-init writes files before it mounts volumes.
  - path: /run/raftnode-tls.tar.gz
    permissions: "0600"
    encoding: b64
    content: NODE_TLS

runcmd:
  - |
    set -e
    install -d -m 700 /var/lib/raftnode /var/lib/raftnode/tls
    # A volume from an earlier machine keeps its certificate and its tokens.
    tar -C /var/lib/raftnode/tls --skip-old-files -xzf /run/raftnode-tls.tar.gz
    rm /run/raftnode-tls.tar.gz
    chown -R raft: /var/lib/raftnode
    chmod -R go= /var/lib/raftnode/tls
    systemctl daemon-reload
    systemctl enable --now raftnode
