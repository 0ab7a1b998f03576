-- incompatible: an older leader would give a deleted project's backups to a new project of that name.

-- When the project got its name, in Unix nanoseconds. 0 if that is unknown, or if a restore has created the project.
ALTER TABLE projects ADD COLUMN named_at INTEGER NOT NULL DEFAULT 0;
-- The ID of the deleted project from whose backup a restore has created this one, or 0.
ALTER TABLE projects ADD COLUMN former_id INTEGER NOT NULL DEFAULT 0;
