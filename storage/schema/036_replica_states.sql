-- additive: until it is applied, replicas are neither verified nor promoted, and a shutdown suspends no failover

ALTER TABLE instances_replicas ADD COLUMN state INTEGER NOT NULL DEFAULT 0; -- enum replica_state

-- The contents of the snapshots that a replica was made from, in pools that do not keep those snapshots.
CREATE TABLE instances_replicas_digests (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  instance_id INTEGER NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  taken_date INTEGER NOT NULL,
  storage_volume_id INTEGER NOT NULL,               -- 0 = the root volume
  digest TEXT NOT NULL
);
CREATE INDEX instances_replicas_digests_instance_id ON instances_replicas_digests (instance_id);

-- Members in a planned shutdown (server/ha/replicas/suspension.h).
CREATE TABLE nodes_shutdowns (
  node_id INTEGER PRIMARY KEY NOT NULL REFERENCES nodes (id) ON DELETE CASCADE,
  run TEXT NOT NULL,                                -- the daemon process that has announced it; '' = presumed
  stopped_date INTEGER NOT NULL                     -- later replicas have the last changes; 0 = instances may still run
);

-- The instances that hold the writes which a failover has lost. Rows outlive them until the warning is resolved.
CREATE TABLE warnings_lost_copies (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  warning_id INTEGER NOT NULL REFERENCES warnings (id) ON DELETE CASCADE,
  instance_id INTEGER NOT NULL
);
CREATE INDEX warnings_lost_copies_warning_id ON warnings_lost_copies (warning_id);
INSERT INTO warnings_lost_copies (warning_id, instance_id)
  SELECT w.id, i.id FROM warnings w JOIN instances i ON i.project_id = w.project_id
  JOIN instances_config c ON c.instance_id = i.id AND c.key = 'volatile.replica.left'
  WHERE w.type_code = 9 AND w.status <> 3 AND instr(w.last_message, 'instance "' || i.name || '"') ORDER BY w.id, i.id;
