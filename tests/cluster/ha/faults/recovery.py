"""Data that a recovered database does not list."""
from faults import Finding, advised_commands, fault


@fault("unlisted-data")
def volume_is_newer_than_the_database(cluster):
    member = cluster[2]
    member.covey("storage", "volume", "create", "default", "later", "--target", member.name)
    member.admin("sql", "global", "DELETE FROM storage_volumes WHERE name = 'later';"  # the marks are those of a rescue
                 " INSERT INTO volume_copies (kind, volume, node_id, storage_pool_id, project, name, uuid, operation,"
                 " epoch) SELECT 8, 'unsearched-' || id, node_id, storage_pool_id, '', 'rescue', 'unsearched', '', -1"
                 " FROM storage_pools_nodes")
    problem = yield Finding("unlisted-data", 'volume "later"', member=member, url="/1.0/storage-pools/default")
    member.covey(*advised_commands(problem, ends="unlisted-data", does="admin recover")[0], stdin="yes\nyes\n")
    yield
    member.covey("storage", "volume", "delete", "default", "later")
