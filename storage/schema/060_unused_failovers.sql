-- additive: until it is applied, an instance that fails to start after a failover stays with the data of its replica

-- The instances that have failed over, and have neither run nor been changed since. See docs/design/failover.md.
-- Only server/services/volumes/unused_failover.c writes these three tables.
CREATE TABLE unused_failovers (
  instance_id INTEGER PRIMARY KEY NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  lost_id INTEGER NOT NULL REFERENCES instances (id) ON DELETE CASCADE, -- its `-lost` copy
  node_id INTEGER NOT NULL REFERENCES nodes (id) ON DELETE CASCADE,     -- the member that has failed
  taken_date INTEGER NOT NULL,                      -- of the replica that the instance has now
  is_lossless INTEGER NOT NULL,                     -- that replica has the last changes
  may_return INTEGER NOT NULL,                      -- the instance takes the copy back when that member returns
  is_starting INTEGER NOT NULL                      -- a start was sent, and no host has confirmed its failure
);
CREATE INDEX unused_failovers_lost_id ON unused_failovers (lost_id);
CREATE INDEX unused_failovers_node_id ON unused_failovers (node_id);

-- The custom volumes that have failed over with them.
CREATE TABLE unused_failovers_volumes (
  storage_volume_id INTEGER PRIMARY KEY NOT NULL,
  lost_id INTEGER NOT NULL,                         -- the row of its `-lost` copy
  instance_id INTEGER NOT NULL REFERENCES unused_failovers (instance_id) ON DELETE CASCADE
);
CREATE INDEX unused_failovers_volumes_instance_id ON unused_failovers_volumes (instance_id);

-- The members that they have left after a failed start.
CREATE TABLE unused_failovers_members (
  instance_id INTEGER NOT NULL REFERENCES unused_failovers (instance_id) ON DELETE CASCADE,
  node_id INTEGER NOT NULL,
  PRIMARY KEY (instance_id, node_id)
);
