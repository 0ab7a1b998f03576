"""Fills a cluster with instances that exist only as database rows, by `covey admin sql`.

The records look like stopped containers that were created from an image, and are spread over all members. They have no
volumes, so they can be listed and counted but not started. Works with released versions too."""

BATCH = 1000  # records per write; larger writes can cost a busy machine its leader
SETTINGS = {  # SQL expressions; `i` is the instance's row
    "image.architecture": "'x86_64'",
    "image.description": "'Debian bookworm amd64 (20260101_05:24)'",
    "image.os": "'Debian'",
    "image.release": "'bookworm'",
    "volatile.apply_template": "'create'",
    "volatile.base_image": "printf('%064x', 1)",
    "volatile.cloud-init.instance-id": "printf('00000000-0000-4000-9000-%012x', i.id)",
    "volatile.eth0.hwaddr": "printf('00:16:3e:%02x:%02x:%02x', i.id >> 16 & 255, i.id >> 8 & 255, i.id & 255)",
    "volatile.last_state.power": "'STOPPED'",
    "volatile.uuid": "printf('00000000-0000-4000-8000-%012x', i.id)",
}


def add_batch(member, first, last, project):
    project_id = f"(SELECT id FROM projects WHERE name = '{project}')"
    added = f"i.id > (SELECT max(id) FROM instances) - {last - first + 1}"
    keys = " UNION ALL ".join(f"SELECT '{key}' AS key" for key in SETTINGS)
    values = " ".join(f"WHEN '{key}' THEN {value}" for key, value in SETTINGS.items())
    member.admin("sql", "global", f"""
        WITH RECURSIVE n(i) AS (SELECT {first} UNION ALL SELECT i + 1 FROM n WHERE i < {last}),
            m AS (SELECT id, row_number() OVER (ORDER BY id) - 1 AS position FROM nodes)
        INSERT INTO instances (node_id, project_id, name, architecture, creation_date, storage_pool_id)
            SELECT m.id, {project_id}, 'r' || i, 2, 1767225600123456789 + i, (SELECT min(id) FROM storage_pools)
            FROM n JOIN m ON position = i % (SELECT count(*) FROM nodes) ORDER BY i;
        INSERT INTO instances_config (instance_id, key, value)
            SELECT i.id, key, CASE key {values} END FROM instances i, ({keys}) WHERE {added} ORDER BY 1, 2;
        INSERT INTO instances_profiles (instance_id, profile_id)
            SELECT i.id, (SELECT id FROM profiles WHERE name = 'default' AND project_id IN (1, {project_id})
                          ORDER BY project_id DESC) FROM instances i WHERE {added}""".strip())


def fill(member, count, first=1, project="default"):
    """Adds `count` records with the names r<first>, r<first + 1> and so on. Nothing else may create instances
    meanwhile."""
    end = first + count
    for start in range(first, end, BATCH):
        add_batch(member, start, min(start + BATCH, end) - 1, project)
