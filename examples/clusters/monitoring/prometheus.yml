# Scrapes the nodes of a cluster. Each needs in its node.toml, with its own address:
#
#     [http]
#     listen = "10.0.0.1:9701"
rule_files: [alerts.yml]
scrape_configs:
  - job_name: raft
    # A longer interval delays the alerts.
    scrape_interval: 5s
    static_configs:
      - targets: ["127.0.0.1:9701", "127.0.0.1:9702", "127.0.0.1:9703"]
  # List the etcd gateways, such as "10.0.0.11:2379", and copy pki/ca.crt beside this file. If you run none, delete the job.
  - job_name: raft-gateway
    scrape_interval: 5s
    scheme: https
    tls_config: {ca_file: ca.crt}
    static_configs:
      - targets: []
