-- additive: until it is applied, replicas of earlier versions are not checked, and moves do not start from replicas
-- In the row of a root: whether all of that member's replica was copied or compared by content. Version 0.2 skipped
-- files with the same size and modification time.

ALTER TABLE instances_replicas ADD COLUMN exact INTEGER NOT NULL DEFAULT 0;
