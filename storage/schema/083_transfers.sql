-- The last evacuation or restore of each member, unless that has failed. Its effects are no incident for a while.
CREATE TABLE nodes_transfers (
  node_id INTEGER PRIMARY KEY NOT NULL REFERENCES nodes (id) ON DELETE CASCADE,
  began_date INTEGER NOT NULL,  -- of the evacuation, or of a restore after a failover
  changed_date INTEGER NOT NULL -- when an operation last began or ended
);
