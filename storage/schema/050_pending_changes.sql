-- additive: until it is applied, a pending change is marked by a volatile key, without a generation or an error

-- See docs/design/instances.md. Only server/services/instances/apply/pending.c writes this table.
CREATE TABLE instances_changes (
  instance_id INTEGER PRIMARY KEY NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  generation INTEGER NOT NULL,                      -- raised by each change that the host must apply
  applied_generation INTEGER NOT NULL DEFAULT 0,    -- the last one that the host had completely
  parts INTEGER NOT NULL,                           -- enum change_part: what the host may lack
  known_devices TEXT NOT NULL DEFAULT '',           -- JSON: the devices that the guest knows, while its events wait
  error TEXT NOT NULL DEFAULT ''                    -- why the last attempt failed
);
CREATE INDEX instances_changes_pending ON instances_changes (instance_id) WHERE parts <> 0;

-- The key does not always say which parts are pending, so all of them are applied.
INSERT INTO instances_changes (instance_id, generation, parts, known_devices)
  SELECT instance_id, id, 15, CASE WHEN value LIKE '{%' THEN value ELSE '' END
  FROM instances_config WHERE key = 'volatile.devices.follow';
DELETE FROM instances_config WHERE key = 'volatile.devices.follow';

-- Earlier versions knew only in memory which members had missed a change of limits.
INSERT OR IGNORE INTO instances_changes (instance_id, generation, parts)
  SELECT id, 1, 1 FROM instances WHERE power = 'running';

-- For the other steps of the reconciler.
CREATE INDEX instances_unfinished ON instances (phase) WHERE phase <> 0;
CREATE INDEX instances_stopping ON instances (node_id) WHERE power IN ('stopping', 'overdue');
