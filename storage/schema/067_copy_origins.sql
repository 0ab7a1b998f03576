-- incompatible: an earlier leader would refresh any instance or volume, and record no origin.

-- The identity of the object that this one is a copy of (server/core/base/data_guard.h). '' means that it is no copy,
-- and NULL that this is unknown.
ALTER TABLE instances ADD COLUMN origin TEXT;
ALTER TABLE storage_volumes ADD COLUMN origin TEXT;
