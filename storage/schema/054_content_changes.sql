-- additive: until it is applied, a change marks only the replicas that exist, and not an update that is under way

-- When covey itself last changed the files of an instance that has replicas (server/services/volumes/content_change.h).
CREATE TABLE instances_content_changes (
  instance_id INTEGER PRIMARY KEY NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  changed_date INTEGER NOT NULL                     -- a replica has the change if its taken_date is later
);
