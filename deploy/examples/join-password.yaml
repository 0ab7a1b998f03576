# covey admin init --preseed < join-password.yaml  on the new server
cluster:
  server_name: node3
  enabled: true
  server_address: 192.0.2.13:8443
  cluster_address: 192.0.2.11:8443
  cluster_password: change-me
  # A copy of /var/lib/covey/cluster.crt of any member. Or give the PEM text in `cluster_certificate: |`.
  cluster_certificate_path: /root/cluster.crt
  # Member-specific values, such as the location of a pool's data:
  member_config:
  - entity: storage-pool
    name: default
    key: source
    value: ""
