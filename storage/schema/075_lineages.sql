-- incompatible: an older leader would replace a replica with data that does not descend from it.

-- Which writes an instance has (server/model/storage/lineage.h). Without a row, its lineage is '0'.
CREATE TABLE instances_lineages (
  instance_id INTEGER PRIMARY KEY NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  lineage TEXT NOT NULL,
  position INTEGER NOT NULL DEFAULT 0               -- of the last copy that was taken
);

-- The `-lost` instances that were replicas (server/ha/replicas/lost_replicas.h).
CREATE TABLE instances_lost_replicas (
  lost_id INTEGER PRIMARY KEY NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  instance_id INTEGER NOT NULL REFERENCES instances (id) ON DELETE CASCADE, -- whose replica it was
  taken_date INTEGER NOT NULL                       -- by the clock; only shown
);
CREATE INDEX instances_lost_replicas_instance_id ON instances_lost_replicas (instance_id);

-- The dates of an instance's replicas have always grown, even if the clock was set back, so they serve as positions.
ALTER TABLE instances_replicas ADD COLUMN lineage TEXT NOT NULL DEFAULT ''; -- of a root
UPDATE instances_replicas SET lineage = '0:0.' || taken_date WHERE snapshot_id = 0;

-- A replica that has had no update since a failover with lost writes may be newer than the one that was used. It gets a
-- history of its own, so that it is kept. The record of an unused failover shows which ones are not newer.
UPDATE instances_replicas AS r SET lineage = 'unknown:0.' || taken_date WHERE snapshot_id = 0
  AND NOT EXISTS (SELECT 1 FROM unused_failovers u WHERE u.instance_id = r.instance_id AND u.taken_date >= r.taken_date)
  AND EXISTS (SELECT 1 FROM warnings_lost_copies l JOIN warnings w ON w.id = l.warning_id
    JOIN instances i ON i.id = r.instance_id AND i.project_id = w.project_id
    WHERE (w.entity = '/1.0/instances/' || i.name OR w.entity GLOB '/1.0/instances/' || i.name || '[?]*')
    AND max(w.first_seen_date, coalesce(w.returned_date, 0)) > r.taken_date - r.ahead);

ALTER TABLE unused_failovers ADD COLUMN lineage TEXT NOT NULL DEFAULT ''; -- of the replica that the instance has now
UPDATE unused_failovers SET lineage = '0:0.' || taken_date;
ALTER TABLE unused_failovers DROP COLUMN taken_date;
