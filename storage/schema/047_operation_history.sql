-- additive: until it is applied, a finished operation can be fetched only for some seconds
-- server/core/operations/history.c adds and removes the rows.

CREATE TABLE operations_history (
  position INTEGER PRIMARY KEY, -- the previous row's plus the size of this row, so the range is the table's size
  uuid TEXT NOT NULL UNIQUE,
  project_id INTEGER,           -- no reference, so that deleting a project stays a small write; IDs are never reused
  ended_at INTEGER NOT NULL,
  operation BLOB NOT NULL,      -- covey.v1.Operation
  request_key TEXT
);
CREATE INDEX operations_history_request_key ON operations_history (request_key);

-- The request ID and its client, by which a repeated request finds an operation that has run for long.
ALTER TABLE operations ADD COLUMN request_key TEXT;
CREATE INDEX operations_request_key ON operations (request_key);
