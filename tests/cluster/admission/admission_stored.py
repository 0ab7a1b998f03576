"""Values that a released version stored and today's rules refuse keep working, and warnings name them."""
import os
import subprocess

from harness import PASSWORD, ROOT, certificate_body, client_certificate, main, needs_covey, refused, test, wait_until
from namespaces import inside
from host_cluster import HostCluster

DATA = os.path.join(ROOT, "tests", "data", "stored-values")
OLD = "/1.0/instances/old?project=t"


def open_state(member):
    os.makedirs(member.dir, mode=0o711, exist_ok=True)
    subprocess.run(["tar", "-C", member.dir, "--numeric-owner", "-xpf", os.path.join(DATA, "state.tar.xz")],
                   check=True, timeout=30)
    with open(f"{member.dir}/database/patch.global.sql", "w", encoding="utf-8") as patch:
        patch.write(f"UPDATE storage_pools_config SET value = '{member.dir}/storage-pools/default'"
                    " WHERE key = 'source';\n")
    member.start()


def warnings(member):
    """Entity → message, of the warnings about stored values that are not resolved."""
    return {one["entity_url"].split("&target=")[0]: one["last_message"]
            for one in member.rest.get("/1.0/warnings?recursion=1&project=t")
            + member.rest.get("/1.0/warnings?recursion=1&project=packed")
            if one["type"] == "Stored value is no longer valid" and one["status"] != "resolved"}


def import_backup(client, name):
    with open(os.path.join(DATA, "instance.tar.gz"), "rb") as file:
        client.post("/1.0/instances?project=t", file.read(),
                    headers={"Content-Type": "application/octet-stream", "X-LXD-name": name})


def other_changes_are_accepted(admin, tenant):
    """The project is far over its memory limit, and has a volume and instances without a size."""
    tenant.patch(OLD, {"config": {"user.note": "1", "limits.memory": "48MiB"}})
    tenant.put(OLD, tenant.get(OLD) | {"description": "whole"})
    routed = tenant.get("/1.0/profiles/routed?project=t")
    routed["devices"]["eth0"]["name"] = "lan"
    tenant.put("/1.0/profiles/routed?project=t", routed)
    for project in ("t", "packed"):
        admin.put(f"/1.0/projects/{project}", admin.get(f"/1.0/projects/{project}") | {"description": "changed"})
    admin.patch("/1.0/projects/t", {"config": {"limits.memory": "500MiB", "restricted.containers.nesting": "allow"}})
    refused(400, "Reached maximum", tenant.patch, OLD, {"config": {"limits.memory": "49MiB"}})
    tenant.patch("/1.0/instances/large?project=t", {"config": {"limits.memory": "64MiB"}})
    refused(403, "Routes need", tenant.patch, "/1.0/instances/large?project=t", {"profiles": ["default", "routed"]})


@test(240, cost="slow")
def admission_of_stored_values():
    needs_covey("its own data")
    cluster = HostCluster(0, formed=False)
    first, second = cluster.add(start=False), cluster.add()
    open_state(first)
    admin = first.rest
    admin.patch("/1.0", {"config": {"core.https_address": first.address, "core.trust_password": PASSWORD}})
    admin.put("/1.0/cluster", {"server_name": first.name, "enabled": True})
    second.join(first)
    key = client_certificate("tenant")
    admin.post("/1.0/certificates", {"type": "client", "name": "tenant", "certificate": certificate_body(key),
                                     "restricted": True, "projects": ["t"]})
    tenant = first.tls(cert=key)

    wait_until(lambda: warnings(first), 60, "warnings about stored values")
    found = warnings(first)  # they are written together, but read with two requests
    expected = {OLD: "snapshots.pattern", "/1.0/instances/kept?project=t": "snapshots.pattern",
                "/1.0/profiles/routed?project=t": "restricted.devices.nic.routes",
                "/1.0/storage-pools/default/volumes/custom/unlimited?project=t": 'Custom volume "unlimited"',
                "/1.0/projects/t": 'Custom volume "unlimited"', "/1.0/projects/packed": "backups.compression_algorithm"}
    assert set(found) == set(expected) and all(expected[url] in found[url] for url in found), found
    with inside(first):
        other_changes_are_accepted(admin, tenant)
        refused(403, "ipv4.routes", import_backup, tenant, "back")
        admin.patch("/1.0/projects/t", {"config": {"restricted.networks.isolation": "false"}})
        refused(400, "snapshots.pattern", import_backup, tenant, "back")

    import_backup(admin, "back")
    admin.put("/1.0/instances/back?project=t", {"restore": "before"})
    admin.post("/1.0/instances?project=t", {"name": "copy", "source": {"type": "copy", "source": "kept"}})
    admin.put("/1.0/profiles/routed?project=t", {})

    cluster.import_image()
    admin.post("/1.0/instances/old/rebuild?project=t", {"source": {"type": "image", "alias": "busybox"}})
    admin.put("/1.0/instances/old/state?project=t", {"action": "start"})
    admin.put("/1.0/instances/old/state?project=t", {"action": "stop", "force": True})
    for action, location in (("evacuate", second.name), ("restore", first.name)):
        admin.post(f"/1.0/cluster/members/{first.name}/state",
                   {"action": action, "mode": "migrate" if action == "evacuate" else ""})
        assert admin.get(OLD)["location"] == location

    wait_until(lambda: "/1.0/instances/back?project=t" in warnings(first), 60, "a warning about the import")
    wait_until(lambda: "/1.0/profiles/routed?project=t" not in warnings(first), 60, "the resolved warning")
    admin.delete("/1.0/projects/t?force=1")
    admin.delete("/1.0/networks/stored0")


main()
