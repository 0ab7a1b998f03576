-- additive: until it is applied, every update of a replica sends a new copy, and stopped instances always fail over
-- In the row of a root; struct replica in server/services/volumes/replica_rows.h explains the values.

ALTER TABLE instances_replicas ADD COLUMN ahead INTEGER NOT NULL DEFAULT 0;
ALTER TABLE instances_replicas ADD COLUMN rest_mark INTEGER NOT NULL DEFAULT -1; -- made by version 0.3
ALTER TABLE instances_replicas ADD COLUMN fingerprint TEXT NOT NULL DEFAULT '';
ALTER TABLE instances_replicas ADD COLUMN empty_parts TEXT NOT NULL DEFAULT '';
