-- The disk space that a snapshot can keep, for the project's quota (server/core/base/disk_usage.h). NULL: it has not
-- been measured; -1: its pool cannot tell.
ALTER TABLE instances_snapshots ADD COLUMN bytes INTEGER;
ALTER TABLE storage_volumes_snapshots ADD COLUMN bytes INTEGER;
