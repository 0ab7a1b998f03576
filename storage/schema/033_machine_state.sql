-- additive: until it is applied, there are no virtual machines

-- What each member's QEMU can provide (server/model/machine_cpu.h). The row stays while the member is offline.
CREATE TABLE nodes_machines (
  node_id INTEGER PRIMARY KEY REFERENCES nodes (id) ON DELETE CASCADE,
  stamp INTEGER NOT NULL, -- changes whenever the other columns may have
  cpu TEXT NOT NULL,
  versions TEXT NOT NULL
);

-- The disk space that saved memory may take. It counts toward the project's limits.disk.
CREATE TABLE saved_states (
  instance_id INTEGER NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  snapshot_id INTEGER UNIQUE REFERENCES instances_snapshots (id) ON DELETE CASCADE, -- NULL: of a stateful stop
  bytes INTEGER NOT NULL
);
CREATE INDEX saved_states_instance ON saved_states (instance_id);
