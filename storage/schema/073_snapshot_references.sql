-- incompatible: an older leader would look up the names in a snapshot, and could attach another instance's data.

-- The objects that the record of an instance's snapshot refers to (server/services/snapshots/references.h). A row
-- without an ID stands for an object that is gone.
CREATE TABLE instances_snapshots_references (
  snapshot_id INTEGER NOT NULL REFERENCES instances_snapshots (id) ON DELETE CASCADE,
  kind INTEGER NOT NULL,                            -- enum reference_kind: 0 volume, 1 network, 2 ACL, 3 profile
  label TEXT NOT NULL,                              -- in the record: the device, or the name of the ACL or profile
  storage_volume_id INTEGER REFERENCES storage_volumes (id) ON DELETE SET NULL,
  network_id INTEGER REFERENCES networks (id) ON DELETE SET NULL,
  network_acl_id INTEGER REFERENCES networks_acls (id) ON DELETE SET NULL,
  profile_id INTEGER REFERENCES profiles (id) ON DELETE SET NULL,
  was_shared INTEGER NOT NULL DEFAULT 0,            -- the instance shared the volume with another one
  PRIMARY KEY (snapshot_id, kind, label)
) WITHOUT ROWID;
CREATE INDEX instances_snapshots_references_volume ON instances_snapshots_references (storage_volume_id)
  WHERE storage_volume_id IS NOT NULL;
CREATE INDEX instances_snapshots_references_network ON instances_snapshots_references (network_id)
  WHERE network_id IS NOT NULL;
CREATE INDEX instances_snapshots_references_acl ON instances_snapshots_references (network_acl_id)
  WHERE network_acl_id IS NOT NULL;
CREATE INDEX instances_snapshots_references_profile ON instances_snapshots_references (profile_id)
  WHERE profile_id IS NOT NULL;

-- The snapshots of an instance and of its volumes belong together by their creation time.
CREATE INDEX instances_snapshots_creation_date ON instances_snapshots (creation_date);
CREATE INDEX storage_volumes_snapshots_creation_date ON storage_volumes_snapshots (storage_volume_id, creation_date);

CREATE INDEX volumes_to_bind ON storage_volumes (name, project_id, storage_pool_id);

-- Each name keeps the object that it means today. In a record, field 4 has the own devices, 7 the expanded ones, and 8
-- the profiles. An entry of a map has its key in field 1 and its value in 2. A device has its options in field 1.
INSERT OR IGNORE INTO instances_snapshots_references
  (snapshot_id, kind, label, storage_volume_id, network_id, network_acl_id, profile_id)
WITH RECURSIVE items (snapshot, field, position, item) AS (
  SELECT id, column1, 0, protobuf_field(instance, column1, 0) FROM instances_snapshots, (VALUES (4), (7), (8))
  UNION ALL
  SELECT snapshot, field, position + 1,
         (SELECT protobuf_field(instance, field, position + 1) FROM instances_snapshots WHERE id = snapshot)
  FROM items WHERE item IS NOT NULL
), entries AS MATERIALIZED (
  SELECT snapshot, CAST(protobuf_field(item, 1, 0) AS TEXT) AS device, protobuf_field(item, 2, 0) AS options
  FROM items WHERE field <> 8 AND item IS NOT NULL
), devices AS MATERIALIZED (
  SELECT DISTINCT snapshot, device, protobuf_lookup(options, 1, 'type') AS type,
         protobuf_lookup(options, 1, 'pool') AS pool, protobuf_lookup(options, 1, 'source') AS source,
         protobuf_lookup(options, 1, 'path') AS path, protobuf_lookup(options, 1, 'network') AS network,
         iif(protobuf_lookup(options, 1, 'nictype') = 'bridged', protobuf_lookup(options, 1, 'parent'), NULL) AS parent,
         protobuf_lookup(options, 1, 'security.acls') AS acls
  FROM entries
), acls (snapshot, name, rest) AS (
  SELECT snapshot, '', acls || ',' FROM devices WHERE acls <> ''
  UNION ALL
  SELECT snapshot, trim(substr(rest, 1, instr(rest, ',') - 1), char(32, 9, 10, 13)), substr(rest, instr(rest, ',') + 1)
  FROM acls WHERE rest <> ''
), names (snapshot, kind, label, name, pool, is_parent, last_rename) AS (
  SELECT snapshot, 0, device, substr(source, 1, instr(source || '/', '/') - 1), pool, 0, 0
  FROM devices WHERE type = 'disk' AND pool <> '' AND source <> '' AND path IS NOT '/'
  UNION ALL
  SELECT snapshot, 1, device, coalesce(network, parent), '', network IS NULL, 0
  FROM devices WHERE type = 'nic' AND coalesce(network, parent) <> ''
  UNION ALL
  SELECT snapshot, 2, name, name, '', 0, 0 FROM acls WHERE name <> ''
  UNION ALL
  SELECT snapshot, 3, CAST(item AS TEXT), CAST(item AS TEXT), '', 0, 0 FROM items WHERE field = 8 AND item IS NOT NULL
  UNION ALL -- the renames that the record does not show yet, in their order
  SELECT n.snapshot, n.kind, n.label, iif((r.kind, r.name, r.pool) = (n.kind, n.name, n.pool), r.new_name, n.name),
         iif((r.kind, r.name, r.pool) = (n.kind, n.name, n.pool), r.new_pool, n.pool), n.is_parent, r.id
  FROM names n JOIN snapshot_renames r ON r.id =
       (SELECT min(rename_id) FROM snapshot_renames_pending WHERE snapshot_id = n.snapshot AND rename_id > n.last_rename)
), owners AS MATERIALIZED ( -- the projects whose objects a project uses
  SELECT p.id,
         iif(EXISTS (SELECT 1 FROM projects_config WHERE project_id = p.id AND key = 'features.storage.volumes'
                     AND lower(value) IN ('false', 'no', '0', 'off')), 1, p.id) AS volumes,
         iif(EXISTS (SELECT 1 FROM projects_config WHERE project_id = p.id AND key = 'features.profiles'
                     AND lower(value) IN ('false', 'no', '0', 'off')), 1, p.id) AS profiles,
         iif(EXISTS (SELECT 1 FROM projects_config WHERE project_id = p.id AND key = 'features.networks'
                     AND lower(value) IN ('true', 'yes', '1', 'on')), p.id, 1) AS networks,
         EXISTS (SELECT 1 FROM networks_acls WHERE project_id = p.id) AS has_acls
  FROM projects p
), bound AS MATERIALIZED (
  SELECT n.snapshot, n.kind, n.label, n.is_parent, CASE n.kind
    WHEN 0 THEN (SELECT CASE count(*) WHEN 1 THEN min(v.id) END FROM storage_pools p
                 JOIN storage_volumes v INDEXED BY volumes_to_bind ON v.storage_pool_id = p.id
                 WHERE v.type = 2 AND v.term = 0 AND p.name = n.pool AND v.name = n.name AND v.project_id = o.volumes
                   AND (v.node_id = i.node_id OR p.driver IN ('ceph', 'cephfs', 'nfs'))
                   -- A volume that is newer than the snapshot only has the name, unless the instance attaches it.
                   AND (v.creation_date <= s.creation_date OR v.id IN
                        (SELECT storage_volume_id FROM instances_disks WHERE instance_id = i.id)))
    WHEN 1 THEN coalesce( -- type 3 is OVN, which is never a parent, and which other projects do not see
                 (SELECT id FROM networks WHERE name = n.name AND project_id = o.networks AND NOT n.is_parent),
                 (SELECT id FROM networks WHERE name = n.name AND project_id = 1 AND type <> 3))
    WHEN 2 THEN (SELECT id FROM networks_acls WHERE name = n.name AND project_id = iif(o.has_acls, o.id, o.networks))
    WHEN 3 THEN (SELECT id FROM profiles WHERE name = n.name AND project_id = o.profiles) END AS id
  FROM names n JOIN instances_snapshots s ON s.id = n.snapshot JOIN instances i ON i.id = s.instance_id
  JOIN owners o ON o.id = i.project_id
  WHERE NOT EXISTS (SELECT 1 FROM snapshot_renames_pending WHERE snapshot_id = n.snapshot AND rename_id > n.last_rename)
)
SELECT snapshot, kind, label, iif(kind = 0, id, NULL), iif(kind = 1, id, NULL), iif(kind = 2, id, NULL),
       iif(kind = 3, id, NULL)
FROM bound WHERE id IS NOT NULL OR NOT is_parent    -- any other parent is an interface of the host
ORDER BY snapshot, kind, label, id;

UPDATE instances_snapshots_references AS r SET was_shared = 1
 WHERE storage_volume_id IN (SELECT storage_volume_id FROM instances_disks
                             WHERE instance_id = (SELECT instance_id FROM instances_snapshots WHERE id = r.snapshot_id))
   AND (SELECT count(DISTINCT instance_id) FROM instances_disks WHERE storage_volume_id = r.storage_volume_id) > 1;

DROP INDEX volumes_to_bind;
DROP TABLE snapshot_renames_pending;
DROP TABLE snapshot_renames;
