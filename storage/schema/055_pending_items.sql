-- additive: until it is applied, only the pending parts of a configuration are known, and not the values in effect

-- The limits, devices and root sizes of which an instance may have another value than the stored one. See
-- docs/design/instances.md. Only server/services/instances/apply/items.c writes this table.
CREATE TABLE instances_pending_items (
  instance_id INTEGER NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  part INTEGER NOT NULL,                            -- enum change_part
  name TEXT NOT NULL,                               -- of the key or the device, or 'size'
  generation INTEGER NOT NULL,                      -- of the change that has stored the wanted value
  wanted TEXT NOT NULL,                             -- a digest of that value; the row is void for any other
  in_effect TEXT,                                   -- '' if there is no value, and NULL if it is unknown
  error TEXT NOT NULL DEFAULT '',                   -- why the last attempt failed
  needs_stop INTEGER NOT NULL DEFAULT 0,            -- it failed because the instance was running
  PRIMARY KEY (instance_id, part, name)
);
