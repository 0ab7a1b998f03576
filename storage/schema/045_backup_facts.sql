-- additive: until it is applied, backups on members show neither emptiness nor omitted metadata

ALTER TABLE backups ADD COLUMN contents INTEGER NOT NULL DEFAULT 0; -- enum contents of server/model/volume_contents.h
ALTER TABLE backups ADD COLUMN omitted TEXT NOT NULL DEFAULT '';    -- the words of server/model/omissions.h

-- The roots and volumes in which a backup to a target has found contents. If one of them is empty, it has lost them.
CREATE TABLE backup_contents (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  instance_id INTEGER UNIQUE REFERENCES instances (id) ON DELETE CASCADE, -- one of both
  storage_volume_id INTEGER UNIQUE REFERENCES storage_volumes (id) ON DELETE CASCADE
);
