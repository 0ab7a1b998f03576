-- incompatible: an older leader would accept sizes that have no effect.

-- 1 if the member's part of the pool cannot limit the size of containers and file system volumes.
ALTER TABLE storage_pools_nodes ADD COLUMN ignores_sizes INTEGER NOT NULL DEFAULT 0;
