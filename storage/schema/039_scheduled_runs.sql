-- additive: until it is applied, scheduled backups start at once, and their keys have the cluster's UUID

-- The queue of scheduled work (server/core/scheduler/run_queue.h).
CREATE TABLE scheduled_runs (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  timetable TEXT NOT NULL,
  object INTEGER NOT NULL,            -- the row of the instance or volume
  minute INTEGER NOT NULL,            -- the latest scheduled time, in Unix minutes
  member INTEGER NOT NULL,            -- where the work is done; 0: on the leader
  failures INTEGER NOT NULL DEFAULT 0,
  start_at INTEGER NOT NULL,          -- the earliest start in Unix nanoseconds; 0: no run is waiting
  operation TEXT NOT NULL DEFAULT '', -- the UUID of the running operation
  UNIQUE (timetable, object)
);
CREATE INDEX scheduled_runs_operation ON scheduled_runs (operation);

-- The first part of the keys in backup targets (server/cluster/backup_identity.h).
ALTER TABLE cluster ADD COLUMN backup_id TEXT NOT NULL DEFAULT '';        -- empty: the UUID
ALTER TABLE cluster ADD COLUMN former_backup_id TEXT NOT NULL DEFAULT ''; -- that of the server that began the cluster
UPDATE cluster SET former_backup_id = coalesce((SELECT substr(fingerprint, 1, 16) FROM nodes WHERE id = 1), '');
