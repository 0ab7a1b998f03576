"""What tenants see of the objects that belong to no project."""
from grants import SERVER, holder
from harness import Cluster, Skip, main, needs_covey, refused, test

POOLS = "/1.0/storage-pools"


@test()
def tenants_read_no_user_keys_of_groups():
    needs_covey("LXD 5.0 has no configuration of cluster groups")
    if Cluster.single:
        raise Skip("a single server has no cluster groups")
    member, url = Cluster(1)[1], "/1.0/cluster/groups"
    tenant = holder(member, "tenant", {"default": "admin"}).client(member)
    viewer = holder(member, "viewer", {SERVER: "viewer"}).client(member)
    member.rest.post(url, {"name": "rack"})
    before = tenant.request("GET", f"{url}/rack").headers["ETag"]
    member.rest.patch(f"{url}/rack", {"config": {"user.note": "hunter2"}})
    for client in (member.rest, viewer):
        assert client.get(f"{url}/rack")["config"] == {"user.note": "hunter2"}
    assert not tenant.get(f"{url}/rack")["config"]
    assert "hunter2" not in str(tenant.get(f"{url}?recursion=1"))
    assert tenant.request("GET", f"{url}/rack").headers["ETag"] == before
    matching = f"{url}?recursion=1&filter=config.user.note+eq+hunter2"
    assert (len(viewer.get(matching)), len(tenant.get(matching))) == (1, 0)


@test()
def pool_with_limit_zero_is_hidden():
    needs_covey("LXD 5.0 has no limits for single pools")
    member = Cluster(1)[1]
    admin = member.rest
    admin.post(POOLS, {"name": "closed", "driver": "dir"})
    for project, limit in (("shop", "0"), ("lab", "1GiB"), ("other", "0MiB")):
        admin.post("/1.0/projects", {"name": project, "config": {"limits.disk.pool.closed": limit}})
    tenant = holder(member, "tenant", None, ("shop",)).client(member)
    of_both = holder(member, "both", None, ("shop", "lab")).client(member)

    for client, project, sees in ((admin, "", True), (admin, "shop", False), (admin, "other", False),
                                  (admin, "lab", True), (admin, "absent", True),
                                  (tenant, "shop", False), (tenant, "", False), (tenant, "lab", False),
                                  (of_both, "", True), (of_both, "shop", False), (of_both, "other", True)):
        expected = ["closed", "default"] if sees else ["default"]
        assert client.get(f"{POOLS}?project={project}") == [f"{POOLS}/{name}" for name in expected], project
        assert [one["name"] for one in client.get(f"{POOLS}?project={project}&page_size=1")] == expected[:1]
        for url in (f"{POOLS}/closed{part}?project={project}" for part in ("", "/resources", "/usage")):
            if sees:
                client.get(url)
            else:
                refused(404, "Storage pool not found", client.get, url)
    assert "closed" not in member.covey("storage", "list", "--project", "shop").stdout
    for url in ("/1.0/status", *([] if Cluster.single else [f"/1.0/cluster/members/{member.name}/state"])):
        assert "closed" in str(of_both.get(url)) and "closed" not in str(tenant.get(url)), url


main()
