-- The places of an instance's last backups among its copies (server/services/volumes/backup_places.h).
CREATE TABLE instances_backup_places (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  instance_id INTEGER NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  created_ms INTEGER NOT NULL,                      -- as in the backup's key; identifies it, and orders nothing
  lineage TEXT NOT NULL,
  covered TEXT NOT NULL,                            -- the lineage of the last replica whose data it has in full, or ''
  UNIQUE (instance_id, created_ms)
);
