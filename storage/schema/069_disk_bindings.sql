-- incompatible: an older leader would look up a disk's volume by its name, and could attach another instance's data.

-- One row for each expanded disk of an instance that attaches a custom volume.
CREATE TABLE instances_disks (
  instance_id INTEGER NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  device TEXT NOT NULL,
  storage_volume_id INTEGER REFERENCES storage_volumes (id) ON DELETE SET NULL, -- NULL: the volume is gone
  -- The namesake that the disk had before its last move, if other instances attached that too.
  shared_volume_id INTEGER REFERENCES storage_volumes (id) ON DELETE SET NULL,
  PRIMARY KEY (instance_id, device)
);
CREATE INDEX instances_disks_shared_volume ON instances_disks (shared_volume_id);
CREATE INDEX instances_disks_volume ON instances_disks (storage_volume_id);

-- Each disk keeps the volume that its name means on the instance's member. A name that means none stays without one.
INSERT INTO instances_disks (instance_id, device, storage_volume_id)
WITH own AS (
  SELECT d.instance_id, d.name, s.value AS source, p.value AS pool FROM instances_devices d
  JOIN instances_devices_config t ON t.instance_device_id = d.id AND t.key = 'type' AND t.value = 'disk'
  JOIN instances_devices_config s ON s.instance_device_id = d.id AND s.key = 'source' AND s.value <> ''
  JOIN instances_devices_config p ON p.instance_device_id = d.id AND p.key = 'pool' AND p.value <> ''
  WHERE NOT EXISTS (SELECT 1 FROM instances_devices_config WHERE instance_device_id = d.id AND key = 'path' AND value = '/')
), inherited AS (
  SELECT u.instance_id, d.name, s.value AS source, p.value AS pool FROM profiles_devices d
  JOIN profiles_devices_config t ON t.profile_device_id = d.id AND t.key = 'type' AND t.value = 'disk'
  JOIN profiles_devices_config s ON s.profile_device_id = d.id AND s.key = 'source' AND s.value <> ''
  JOIN profiles_devices_config p ON p.profile_device_id = d.id AND p.key = 'pool' AND p.value <> ''
  JOIN instances_profiles u ON u.profile_id = d.profile_id
  WHERE NOT EXISTS (SELECT 1 FROM profiles_devices_config WHERE profile_device_id = d.id AND key = 'path' AND value = '/')
    AND NOT EXISTS (SELECT 1 FROM instances_devices WHERE instance_id = u.instance_id AND name = d.name)
    AND NOT EXISTS (SELECT 1 FROM instances_profiles later JOIN profiles_devices other USING (profile_id)
                    WHERE later.instance_id = u.instance_id AND other.name = d.name
                      AND (later.apply_order, later.id) > (u.apply_order, u.id))
)
SELECT i.id, disk.name,
       (SELECT CASE count(*) WHEN 1 THEN min(v.id) END FROM storage_pools o
        JOIN storage_volumes v ON v.storage_pool_id = o.id AND v.type = 2 AND v.term = 0 AND v.name <> ''
        WHERE o.name = disk.pool AND v.name = substr(disk.source, 1, instr(disk.source || '/', '/') - 1)
          AND (v.node_id = i.node_id OR o.driver IN ('ceph', 'cephfs', 'nfs'))
          AND v.project_id = iif(EXISTS (SELECT 1 FROM projects_config WHERE project_id = i.project_id
                                         AND key = 'features.storage.volumes'
                                         AND lower(value) IN ('false', 'no', '0', 'off')), 1, i.project_id))
FROM (SELECT * FROM own UNION ALL SELECT * FROM inherited) disk JOIN instances i ON i.id = disk.instance_id;

-- The volume of the disk in `in_effect`, on which a start can fall back. An existing item gets the disk's reserved or
-- present volume, if it names that.
ALTER TABLE instances_pending_items ADD COLUMN storage_volume_id INTEGER REFERENCES storage_volumes (id) ON DELETE SET NULL;
CREATE INDEX instances_pending_items_volume ON instances_pending_items (storage_volume_id);
UPDATE instances_pending_items AS item SET storage_volume_id = (
  SELECT min(v.id) FROM (SELECT * FROM instances_reserved_volumes
                         UNION ALL SELECT instance_id, device, storage_volume_id FROM instances_disks) d
  JOIN storage_volumes v ON v.id = d.storage_volume_id JOIN storage_pools o ON o.id = v.storage_pool_id
  WHERE d.instance_id = item.instance_id AND d.device = item.name AND o.name = json_extract(item.in_effect, '$.pool')
    AND instr(json_extract(item.in_effect, '$.source') || '/', v.name || '/') = 1)
WHERE part = 2 AND json_valid(in_effect);
