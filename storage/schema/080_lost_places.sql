-- The disk of a `-lost` instance may go back to an older state too (server/ha/replicas/lost_disks.h).

-- The marks that its pools had written when it became a `-lost` instance (server/services/instances/move/source_places.h).
CREATE TABLE instances_lost_places (
  lost_id INTEGER PRIMARY KEY NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  owner TEXT NOT NULL DEFAULT '',                   -- of the marks
  sources TEXT NOT NULL DEFAULT '',                 -- " ID ID ": the marked volumes
  lineage TEXT NOT NULL DEFAULT '',
  is_older INTEGER NOT NULL DEFAULT 0               -- its member has shown that it lacks data which it had
);
