-- additive: until it is applied, backups and replicas do not show whether they are only crash-consistent
-- The values are those of server/model/consistency.h.

ALTER TABLE backups ADD COLUMN consistency TEXT NOT NULL DEFAULT '';
ALTER TABLE instances_replicas ADD COLUMN consistency TEXT NOT NULL DEFAULT '';
