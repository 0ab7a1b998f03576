-- additive: until it is applied, a finished operation can be fetched only for some seconds
-- server/core/operations/history.c adds and removes the rows.

CREATE TABLE operations_history (
  position INTEGER PRIMARY KEY, -- the previous row's plus the size of this row, so the range is the table's size
  uuid TEXT NOT NULL UNIQUE,
  project_id INTEGER,           -- no reference, so that deleting a project stays a small write; IDs are never reused
  ended_at INTEGER NOT NULL,
  operation BLOB NOT NULL       -- covey.v1.Operation
);
