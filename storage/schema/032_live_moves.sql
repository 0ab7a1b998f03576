-- additive: until it is applied, running virtual machines cannot move live

-- A live move, from before the target is prepared until both members have confirmed its outcome
-- (server/services/instances/move/live_rows.h). A row outlives its instance and its members, so it has no foreign keys.
CREATE TABLE live_moves (
  id TEXT PRIMARY KEY NOT NULL,                    -- of the attempt; also the ID of the new root volume
  instance_id INTEGER NOT NULL,
  project TEXT NOT NULL, name TEXT NOT NULL,       -- under which both members know the machine
  source_id INTEGER NOT NULL, target_id INTEGER NOT NULL,
  source_volume TEXT NOT NULL,
  state INTEGER NOT NULL                           -- 0 copying, 1 switched, 2 aborted
);
