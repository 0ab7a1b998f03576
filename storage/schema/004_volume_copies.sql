-- additive: until it is applied, instances are neither moved nor renamed and volumes are called like their instances
-- Every copy of a root volume has an id of its own. Of the copies in the table no instance knows: they are being made, or are to be removed from their
-- members (server/services/instances/copies.c).

ALTER TABLE instances ADD COLUMN volume TEXT NOT NULL DEFAULT '';  -- '' = the id is volatile.uuid
CREATE TABLE volume_copies (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  volume TEXT NOT NULL UNIQUE,
  node_id INTEGER NOT NULL REFERENCES nodes (id) ON DELETE CASCADE,
  storage_pool_id INTEGER NOT NULL REFERENCES storage_pools (id) ON DELETE CASCADE,
  project TEXT NOT NULL, name TEXT NOT NULL, uuid TEXT NOT NULL,  -- of its instance
  operation TEXT NOT NULL,                                        -- uuid of the operation that makes it; '' = to be removed
  epoch INTEGER NOT NULL                                          -- of the cluster: after a recovery the members may be ahead of what this says
);
CREATE INDEX volume_copies_node_id ON volume_copies (node_id);
CREATE INDEX volume_copies_storage_pool_id ON volume_copies (storage_pool_id);
