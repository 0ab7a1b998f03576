-- additive: until it is applied, only the leader that has seen a failure knows of it

-- Scheduled work that has failed and has not succeeded since (server/core/scheduler/failures.h).
CREATE TABLE scheduled_failures (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  work TEXT NOT NULL,
  object INTEGER NOT NULL, -- the row of the instance or volume; 0: the cluster
  part TEXT NOT NULL,      -- such as the name of a backup target
  message TEXT NOT NULL,
  since INTEGER NOT NULL,  -- of the first failure, in Unix nanoseconds
  UNIQUE (work, object, part)
);
