-- additive: until it is applied, a reboot counts as a failure, and a condition that gets worse causes no new alert

-- See struct condition.
ALTER TABLE warnings ADD COLUMN escalation INTEGER NOT NULL DEFAULT 0;

-- When a resolved warning last became current again; 0 during its first occurrence.
ALTER TABLE warnings ADD COLUMN returned_date INTEGER NOT NULL DEFAULT 0;
UPDATE warnings SET returned_date = last_seen_date WHERE count > 1;
CREATE TRIGGER warnings_return AFTER UPDATE OF status ON warnings WHEN old.status = 3 AND new.status <> 3 BEGIN
  UPDATE warnings SET returned_date = new.last_seen_date WHERE id = new.id;
END;

-- The last shutdown that each member has announced.
CREATE TABLE nodes_reboots (
  node_id INTEGER PRIMARY KEY NOT NULL REFERENCES nodes (id) ON DELETE CASCADE,
  began_date INTEGER NOT NULL,
  returned_date INTEGER NOT NULL DEFAULT 0          -- when its next daemon began to serve; 0 until then
);
