-- additive: until it is applied, the instances of an offline member cannot be changed, and get no event for its absence

-- The volumes and addresses that a stored change has taken from an instance, and that its host may still be using. See
-- docs/design/absent-members.md. Only server/services/instances/apply/reservations.c writes these two tables.
CREATE TABLE instances_reserved_volumes (
  instance_id INTEGER NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  device TEXT NOT NULL,
  storage_volume_id INTEGER NOT NULL REFERENCES storage_volumes (id) ON DELETE CASCADE,
  PRIMARY KEY (instance_id, device, storage_volume_id)
);
CREATE INDEX instances_reserved_volumes_volume ON instances_reserved_volumes (storage_volume_id);

CREATE TABLE instances_reserved_addresses (
  instance_id INTEGER NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  device TEXT NOT NULL,
  network_id INTEGER NOT NULL,                      -- 0 for an interface that covey does not manage
  parent TEXT NOT NULL,                             -- the name of that interface; otherwise ''
  address TEXT NOT NULL COLLATE NOCASE,             -- a MAC address, or an IP address in its canonical form
  scope INTEGER NOT NULL,                           -- enum address_scope
  PRIMARY KEY (instance_id, device, network_id, parent, address, scope)
);
CREATE INDEX instances_reserved_addresses_address ON instances_reserved_addresses (address);

-- The members whose instances were last announced to watchers as being in an unknown state.
CREATE TABLE nodes_unknown_states (
  node_id INTEGER PRIMARY KEY REFERENCES nodes (id) ON DELETE CASCADE,
  is_complete INTEGER NOT NULL                      -- 0 while events of either direction are still to be emitted
);

-- The instances that were replaced or given up without their member, until that member is known not to run them.
CREATE TABLE nodes_stale_runs (
  id INTEGER PRIMARY KEY,
  node_id INTEGER NOT NULL REFERENCES nodes (id) ON DELETE CASCADE,
  project TEXT NOT NULL,
  name TEXT NOT NULL
);
CREATE INDEX nodes_stale_runs_node_id ON nodes_stale_runs (node_id);
