# Clients reach the members on one network, and members reach each other on another.
# covey admin init --preseed < split-networks.yaml  on the first member.
# A joining server first sets its own core.https_address (covey config set core.https_address …), and then joins with
# its address on the cluster network as server_address.
config:
  core.https_address: 192.0.2.11:8443
  cluster.https_address: 198.51.100.11:8443
cluster:
  server_name: node1
  enabled: true
