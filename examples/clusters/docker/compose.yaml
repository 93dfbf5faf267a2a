# Three nodes with TLS, and the command line, on one machine: for development, and for the tests of programs that use the
# cluster. Three nodes on one machine do not survive its loss: for that, run one on each of three machines.
#
#   docker compose up --build --detach --wait
#   docker compose run --rm raftctl status
#   docker compose run --rm raftctl kv put greeting hello
#   docker compose down             # with --volumes, the data goes too
#
# Programs in the same network connect to n1:7001,n2:7001,n3:7001, with the certificate in the volume pki (pki/admin), or
# with their own: docker compose run --rm raftctl tls client billing --role writer --pki /cluster/pki
name: raft

x-node: &node
  image: raft
  restart: on-failure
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
    entrypoint: [/examples/docker/setup.sh, /cluster, raft]
    command: []
    volumes:
      - ..:/examples:ro
      - ./cluster.toml:/cluster/cluster.toml:ro
      - pki:/cluster/pki
      - n1:/cluster/data/n1
      - n2:/cluster/data/n2
      - n3:/cluster/data/n3

  n1: {<<: *node, hostname: n1, volumes: ["n1:/data"]}
  n2: {<<: *node, hostname: n2, volumes: ["n2:/data"]}
  n3: {<<: *node, hostname: n3, volumes: ["n3:/data"]}

  raftctl:
    image: raft
    profiles: [tools]
    user: root
    entrypoint: [raftctl]
    environment:
      RAFTCTL_ENDPOINTS: n1:7001,n2:7001,n3:7001
      RAFTCTL_CREDENTIALS: /cluster/pki/admin
    volumes: ["pki:/cluster/pki"]

volumes: {pki: , n1: , n2: , n3: }
