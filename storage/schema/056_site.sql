-- additive: until it is applied, a cluster shutdown stops only one host, and a rolling reboot is refused

-- Members that do not fail over, because they have not returned since a shutdown of the whole cluster.
CREATE TABLE nodes_suspensions (
  node_id INTEGER PRIMARY KEY NOT NULL REFERENCES nodes (id) ON DELETE CASCADE,
  boot TEXT NOT NULL,                               -- the boot of its host that the shutdown ends; '' if it took no part
  began_date INTEGER NOT NULL
);

-- The progress of the latest rolling reboot (server/ha/site/reboot_run.c). At most one row.
CREATE TABLE cluster_reboots (
  operation TEXT PRIMARY KEY NOT NULL,
  position INTEGER NOT NULL DEFAULT 0,              -- in the operation's list of hosts
  phase INTEGER NOT NULL DEFAULT 0,                 -- enum reboot_phase
  restores INTEGER NOT NULL DEFAULT 0               -- the member was in service before its turn
);
