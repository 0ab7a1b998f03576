-- incompatible: an older leader would replace a replica although its source may have gone back to an older state.

-- The volumes from which a root's replica was taken, and whether their pools have recorded that
-- (server/services/instances/move/source_places.h).
ALTER TABLE instances_replicas ADD COLUMN sources TEXT NOT NULL DEFAULT ''; -- " ID ID ", or '*' for the present ones
ALTER TABLE instances_replicas ADD COLUMN is_marked INTEGER NOT NULL DEFAULT 0;
UPDATE instances_replicas SET sources = '*' WHERE snapshot_id = 0;

-- The separate backups of an instance's volumes get places too. No release has stored any place.
DROP TABLE instances_backup_places;
CREATE TABLE instances_backup_places (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  instance_id INTEGER NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  storage_volume_id INTEGER REFERENCES storage_volumes (id) ON DELETE CASCADE, -- NULL for the instance's own backup
  created_ms INTEGER NOT NULL,                      -- as in the backup's key; identifies it, and orders nothing
  lineage TEXT NOT NULL,
  covered TEXT NOT NULL                             -- the lineage of the last replica whose data it has in full, or ''
);
CREATE UNIQUE INDEX instances_backup_places_backup
  ON instances_backup_places (instance_id, created_ms, coalesce(storage_volume_id, 0));
CREATE INDEX instances_backup_places_storage_volume_id ON instances_backup_places (storage_volume_id);
CREATE INDEX instances_replicas_parts_storage_volume_id ON instances_replicas_parts (storage_volume_id);
