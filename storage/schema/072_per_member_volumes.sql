-- incompatible: changes rows, because an older leader would leave an instance's own volumes behind.

-- The volumes of disks with a path now follow their instance unless volumes.follow is false. An instance keeps using one
-- volume per member if another member has a volume with the name of one that has not followed it so far, unless a
-- namesake is evidently the data of other instances. The moves to such a namesake are then refused.
CREATE VIEW upgrade_disks AS
SELECT b.instance_id, b.device, b.storage_volume_id, own.id AS own_device,
       (SELECT d.id FROM instances_profiles u JOIN profiles_devices d ON d.profile_id = u.profile_id AND d.name = b.device
        WHERE u.instance_id = b.instance_id AND own.id IS NULL ORDER BY u.apply_order DESC, u.id DESC) AS profile_device
FROM instances_disks b LEFT JOIN instances_devices own ON own.instance_id = b.instance_id AND own.name = b.device;

-- The volumes to which an instance writes, with the number of instances that attach them.
CREATE TABLE upgrade_written (id INTEGER PRIMARY KEY, users INTEGER);
INSERT INTO upgrade_written SELECT storage_volume_id, count(DISTINCT instance_id) FROM upgrade_disks disk
WHERE storage_volume_id IS NOT NULL GROUP BY storage_volume_id
HAVING max(lower(coalesce(
        (SELECT value FROM instances_devices_config WHERE instance_device_id = disk.own_device AND key = 'readonly'),
        (SELECT value FROM profiles_devices_config WHERE profile_device_id = disk.profile_device AND key = 'readonly'),
        '')) NOT IN ('true', '1', 'yes', 'on'));

-- Both a volume and its namesake are written, and one of them by a single instance.
CREATE VIEW upgrade_unrelated AS
SELECT b.instance_id FROM instances_disks b JOIN upgrade_written mine ON mine.id = b.storage_volume_id
JOIN storage_volumes v ON v.id = mine.id
JOIN storage_volumes other ON other.storage_pool_id = v.storage_pool_id AND other.project_id = v.project_id
                          AND other.type = 2 AND other.name = v.name AND other.name <> '' AND other.id <> v.id
JOIN upgrade_written theirs ON theirs.id = other.id WHERE mine.users = 1 OR theirs.users = 1;

CREATE VIEW upgrade_per_member AS
SELECT DISTINCT disk.instance_id FROM upgrade_disks disk JOIN storage_volumes v ON v.id = disk.storage_volume_id
WHERE v.content_type = 0 AND disk.instance_id NOT IN (SELECT instance_id FROM upgrade_unrelated)
  AND EXISTS (SELECT 1 FROM storage_volumes other
              WHERE other.storage_pool_id = v.storage_pool_id AND other.project_id = v.project_id AND other.type = 2
                AND other.name = v.name AND other.name <> '' AND other.node_id <> v.node_id AND other.term = 0)
  AND lower(coalesce(
        (SELECT value FROM instances_devices_config WHERE instance_device_id = disk.own_device AND key = 'dependent'),
        (SELECT value FROM profiles_devices_config WHERE profile_device_id = disk.profile_device AND key = 'dependent'),
        '')) NOT IN ('true', '1', 'yes', 'on')
  AND coalesce(
        (SELECT value FROM instances_config WHERE instance_id = disk.instance_id AND key = 'volumes.follow'),
        (SELECT c.value FROM instances_profiles u JOIN profiles_config c ON c.profile_id = u.profile_id
         WHERE u.instance_id = disk.instance_id AND c.key = 'volumes.follow' ORDER BY u.apply_order DESC, u.id DESC),
        '') = '';

-- The block and ISO volumes of such a machine have followed it, and go on doing so as dependent disks.
CREATE VIEW upgrade_dependent AS
SELECT disk.* FROM upgrade_disks disk JOIN storage_volumes v ON v.id = disk.storage_volume_id
WHERE v.content_type <> 0 AND disk.instance_id IN (SELECT instance_id FROM upgrade_per_member);

INSERT INTO instances_devices (instance_id, name)
SELECT instance_id, device FROM upgrade_dependent WHERE own_device IS NULL;
INSERT INTO instances_devices_config (instance_device_id, key, value)
SELECT disk.own_device, c.key, c.value FROM upgrade_dependent disk JOIN profiles_devices_config c ON c.profile_device_id =
       (SELECT d.id FROM instances_profiles u JOIN profiles_devices d ON d.profile_id = u.profile_id AND d.name = disk.device
        WHERE u.instance_id = disk.instance_id ORDER BY u.apply_order DESC, u.id DESC)
WHERE NOT EXISTS (SELECT 1 FROM instances_devices_config WHERE instance_device_id = disk.own_device);
INSERT INTO instances_devices_config (instance_device_id, key, value)
SELECT own_device, 'dependent', 'true' FROM upgrade_dependent WHERE true
ON CONFLICT DO UPDATE SET value = excluded.value;

INSERT INTO instances_config (instance_id, key, value)
SELECT instance_id, 'volumes.follow', 'false' FROM upgrade_per_member WHERE true
ON CONFLICT DO UPDATE SET value = excluded.value;

DROP VIEW upgrade_dependent;
DROP VIEW upgrade_per_member;
DROP VIEW upgrade_unrelated;
DROP TABLE upgrade_written;
DROP VIEW upgrade_disks;
