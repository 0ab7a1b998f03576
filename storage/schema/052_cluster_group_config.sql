-- additive: until it is applied, cluster groups have no configuration, and none can be set

CREATE TABLE cluster_groups_config (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  cluster_group_id INTEGER NOT NULL REFERENCES cluster_groups (id) ON DELETE CASCADE,
  key TEXT NOT NULL, value TEXT NOT NULL, UNIQUE (cluster_group_id, key)
);
