-- incompatible: an older leader would complete a copy without its volumes.

-- The custom volumes that the copy or refresh of an instance reads, beside the source in copied_sources. They cannot
-- be deleted while that operation runs. Only server/services/transfer/copied_sources.c uses this table.
CREATE TABLE copied_volumes (
  operation TEXT NOT NULL REFERENCES operations (uuid) ON DELETE CASCADE,
  device TEXT NOT NULL,                             -- the copy's disk that names the new volume
  storage_volume_id INTEGER REFERENCES storage_volumes (id) ON DELETE SET NULL,
  first_snapshot INTEGER NOT NULL,                  -- as in copied_sources
  last_snapshot INTEGER NOT NULL,
  PRIMARY KEY (operation, device)
);
CREATE INDEX copied_volumes_volume ON copied_volumes (storage_volume_id);
