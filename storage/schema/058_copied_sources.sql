-- additive: until it is applied, a copy keeps its claim on the source until its end

-- The instance or custom volume that a copy, refresh or publication reads. It cannot be deleted while that operation
-- runs. Only server/services/transfer/copied_sources.c uses this table.
CREATE TABLE copied_sources (
  operation TEXT NOT NULL PRIMARY KEY REFERENCES operations (uuid) ON DELETE CASCADE,
  action TEXT NOT NULL,                             -- for the error that says that the source is busy
  is_volume INTEGER NOT NULL,
  object_id INTEGER NOT NULL,                       -- in instances or storage_volumes
  first_snapshot INTEGER NOT NULL,                  -- the object's snapshots with IDs in this range are read too;
  last_snapshot INTEGER NOT NULL                    -- both are 0 if none is
);
