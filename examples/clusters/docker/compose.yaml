# Three nodes with TLS, and the command line, on one machine: for development, and for the tests of programs that use the
# cluster. Three nodes on one machine do not survive its loss: for that, run one on each of three machines.
#
#   docker compose up --build --detach --wait
#   docker compose run --rm raftctl status
#   docker compose run --rm raftctl kv put greeting hello
#   docker compose run --rm raftctl snapshot save backup.snap
#
# The service raftctl works in ~/raft-files on the host. What it saves there belongs to root.
#
# Each program needs its own certificate. This makes one for 90 days, and copies it into ~/billing, which only you can read:
#
#   docker compose run --rm raftctl tls client billing --role writer --pki /cluster/pki
#   docker compose run --rm -T --entrypoint tar raftctl -c -C /cluster/pki billing | tar -x -C ~
#
# A program on the host connects to the published ports:
#
#   raftctl kv get greeting -e 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003 --credentials ~/billing
#
# A program in a container joins the network, mounts that directory, and runs as its owner. Here, it is raftctl again.
# In a service of this file, set user and volumes in the same way. With rootless Docker, the owner is --user 0.
#
#   docker run --rm --network raft_default --user "$(id -u)" -v ~/billing:/credentials:ro --entrypoint raftctl raft \
#     kv get greeting -e n1:7001,n2:7001,n3:7001 --credentials /credentials
#
# After `tls renew billing --pki /cluster/pki`, copy its directory again. If a command says to copy files with ssh, as
# `tls token` does, repeat the first command above instead. That also replaces expired certificates of the nodes and admins.
#
# This ends the access of a program at once:
#
#   docker compose run --rm raftctl tls revoke billing
#
# This stops the nodes. With --volumes, it also deletes their data and the certificates.
#
#   docker compose down
name: raft

x-node: &node
  image: raft
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits: {nofile: 65536}
  depends_on:
    setup: {condition: service_completed_successfully}
  healthcheck:
    # The node answers and is a member that is up, and the cluster has a leader.
    test: [CMD-SHELL, "raftctl wait --leader --up $$HOSTNAME --timeout 5s -e $$HOSTNAME:7001 --credentials /data/tls"]
    interval: 10s
    timeout: 10s
    start_period: 30s

services:
  setup:
    image: raft
    build: {context: ../../.., dockerfile: examples/clusters/docker/Dockerfile}
    user: root
    entrypoint: [/opt/raft/share/doc/raftctl/examples/clusters/docker/setup.sh, /cluster, raft]
    command: []
    volumes:
      - ./cluster.toml:/cluster/cluster.toml:ro
      - pki:/cluster/pki
      - n1:/cluster/data/n1
      - n2:/cluster/data/n2
      - n3:/cluster/data/n3

  n1: {<<: *node, hostname: n1, volumes: ["n1:/data"], ports: ["127.0.0.1:7001:7001"]}
  n2: {<<: *node, hostname: n2, volumes: ["n2:/data"], ports: ["127.0.0.1:7002:7001"]}
  n3: {<<: *node, hostname: n3, volumes: ["n3:/data"], ports: ["127.0.0.1:7003:7001"]}

  raftctl:
    image: raft
    profiles: [tools]
    user: root
    entrypoint: [raftctl]
    environment:
      RAFTCTL_ENDPOINTS: n1:7001,n2:7001,n3:7001
      RAFTCTL_CREDENTIALS: /cluster/pki/.service
    # A file elsewhere would vanish with the container. The directory is outside the checkout, which a build copies.
    read_only: true
    working_dir: /data
    volumes: ["~/raft-files:/data", "pki:/cluster/pki"]

volumes: {pki: , n1: , n2: , n3: }
