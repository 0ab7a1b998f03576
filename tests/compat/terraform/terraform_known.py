"""The cases of the Terraform replay that do not succeed everywhere. Any other case must succeed on both servers."""

# covey fails, although the provider's own server succeeds or cannot run the case. docs/reference/clients.md has an item
# for each name. The entries map (provider, case) to covey's error; "*" stands for both providers.
DIFFERENCES = {
    "Block volumes": {("*", "block volume without a size"): "storage_volume.a: inconsistent result in config[size]"},
    "Overlay networks": {("*", "overlay without an ID"): "network.a: inconsistent result in config[overlay.id]"},
    "Images with requirements": {
        ("*", "machine with unnamed requirements"): "instance.a: inconsistent result in config[security.secureboot]"},
    "Windows": {
        ("*", "Windows without its hardware"):
            "instance.a: inconsistent result in config[hardware.cd_bus] config[hardware.clock] config[hardware.hyperv] "
            "config[security.secureboot] devices[tpm]"},
    "Disks of custom volumes": {("*", "type prefix of a volume"): "instance.a: inconsistent result in devices[data]"},
    "Hidden server keys": {("incus", "hidden key"): "server.a: inconsistent result in config[oidc.client.secret]"},
    "Keys with free names": {("lxd", "keys with free names"): "network.a: the provider refuses user.team"},
    "Missing resource types": {
        ("*", "bucket"): "storage_bucket.a: no extension storage_buckets",
        ("incus", "network integration"): "network_integration.a: no extension network_integrations",
        ("incus", "address set"): "network_address_set.a: no extension network_address_set",
        ("lxd", "identity"): "auth_identity.a: no extension access_management_tls"},
}

# Computed attributes that differ, although both servers succeed. The manual has an item for each name, too.
OTHER_VALUES = {
    "Addresses of a macvlan network": {("lxd", "macvlan and physical"): "network.a: addresses",
                                       ("lxd", "macvlan"): "network.a: addresses"},
}

# The provider's own server fails in the same way, because of the provider or the API.
FAIL_ON_BOTH = {
    ("*", "instance that the server moves"): "instance.a: the next plan changes target",
    ("*", "acl with spaces in a list"): "network_acl.a: inconsistent result in ingress",
    ("incus", "default value of a server key"): "server.a: inconsistent result in config[images.auto_update_interval]",
}

# Debian's Incus 6.0 or LXD 5.0 fails in its own way. Both are older than the providers.
FAIL_ON_PEER = {
    ("*", "type prefix of a volume"): "instance.a: create refused",
    ("incus", "address set"): "network_address_set.a: no extension network_address_set",
    ("incus", "files of a volume"): "storage_volume.a: no extension file_storage_volume",
    ("incus", "keys of a cluster group"): "cluster_group.a: inconsistent result in config[user.a]",
    ("lxd", "bucket"): "storage_bucket.a: no extension storage_buckets",
    ("lxd", "identity"): "auth_identity.a: no extension access_management_tls",
    ("lxd", "certificate with unsorted projects"): "trust_certificate.a: inconsistent result in projects",
    ("lxd", "move to a group"): "instance.a: update refused",
    ("lxd", "group"): "auth_group.a: no extension access_management",
}
