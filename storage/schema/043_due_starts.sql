-- additive: until it is applied, an instance stays stopped if its operation loses the member before the start

-- See docs/design/power.md.
CREATE TABLE instances_due_starts (
  instance_id INTEGER PRIMARY KEY NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  operation TEXT NOT NULL                           -- the UUID of the operation that means to start the instance
);
