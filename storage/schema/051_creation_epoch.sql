-- additive: until it is applied, a failed creation in a restored cluster waits for its member

-- The cluster's epoch when the creation began, or 0. An unfinished row of the current epoch cannot be older than its
-- volume, which one from a restored database can.
ALTER TABLE instances ADD COLUMN creation_epoch INTEGER NOT NULL DEFAULT 0;
