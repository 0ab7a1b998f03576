-- additive: three tables; until this step has run, work that exceeds one write is not stored.
-- A rename that some records of snapshots do not show yet (server/services/snapshots/references.h).
CREATE TABLE snapshot_renames (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  kind INTEGER NOT NULL,                            -- enum reference_kind
  name TEXT NOT NULL, new_name TEXT NOT NULL,
  pool TEXT NOT NULL, new_pool TEXT NOT NULL        -- '' unless it is a volume
);
CREATE TABLE snapshot_renames_pending (
  snapshot_id INTEGER NOT NULL REFERENCES instances_snapshots (id) ON DELETE CASCADE,
  rename_id INTEGER NOT NULL,
  PRIMARY KEY (snapshot_id, rename_id)
);
-- A change of a profile whose events some guests have not received yet (server/services/guest/deferred_events.h).
CREATE TABLE guest_changes (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  profile_id INTEGER NOT NULL REFERENCES profiles (id) ON DELETE CASCADE,
  former TEXT NOT NULL,                             -- JSON: the former values of the changed keys and devices
  last_instance_id INTEGER NOT NULL DEFAULT 0       -- the instances up to this one have their events
);
