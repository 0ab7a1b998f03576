-- additive: two tables; backups are not rehearsed until this step has run

CREATE TABLE backup_rehearsals (
  instance_id INTEGER PRIMARY KEY NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  succeeded_date INTEGER NOT NULL                   -- of the last success
);

-- The temporary projects. Each is deleted with its contents once its operation has ended.
CREATE TABLE backup_rehearsal_projects (
  project_id INTEGER PRIMARY KEY NOT NULL REFERENCES projects (id) ON DELETE CASCADE,
  operation TEXT NOT NULL,
  attempt INTEGER NOT NULL,                         -- of that operation, from 1
  node_id INTEGER NOT NULL DEFAULT 0                -- the member that it occupies; 0 = none
);
