-- additive: until it is applied, no decision about a place is kept
-- Why instances are where they are, and where the operation that moves one takes it (server/services/placement/record.c).

CREATE TABLE instances_placements (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  instance_id INTEGER NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  node_id INTEGER NOT NULL REFERENCES nodes (id) ON DELETE CASCADE,
  operation TEXT NOT NULL DEFAULT '',               -- uuid of the operation that moves it there, or did; '' = it was created there
  decision BLOB NOT NULL,                           -- covey.internal.v1.PlacementDecision
  UNIQUE (instance_id, node_id)
);
CREATE INDEX instances_placements_operation ON instances_placements (operation) WHERE operation <> '';
-- The few instances and profiles with rules about each other (placement.spread, placement.together) are found without reading all configuration.
CREATE INDEX instances_config_placement ON instances_config (key) WHERE key >= 'placement.' AND key < 'placement/';
CREATE INDEX profiles_config_placement ON profiles_config (key) WHERE key >= 'placement.' AND key < 'placement/';
