-- additive: until it is applied, each placement counts the instances, and the search for a name reads the whole table

CREATE INDEX instances_name ON instances (name COLLATE NOCASE);

-- The number of instances on each member. A member that never had one has no row.
CREATE TABLE nodes_instance_counts (
  node_id INTEGER PRIMARY KEY NOT NULL REFERENCES nodes (id) ON DELETE CASCADE,
  instances INTEGER NOT NULL
);
INSERT INTO nodes_instance_counts (node_id, instances) SELECT node_id, count(*) FROM instances GROUP BY node_id;

CREATE TRIGGER instances_count_insert AFTER INSERT ON instances BEGIN
  INSERT INTO nodes_instance_counts (node_id, instances) SELECT id, 1 FROM nodes WHERE id = new.node_id
    ON CONFLICT (node_id) DO UPDATE SET instances = instances + 1;
END;
CREATE TRIGGER instances_count_delete AFTER DELETE ON instances BEGIN
  UPDATE nodes_instance_counts SET instances = instances - 1 WHERE node_id = old.node_id;
END;
CREATE TRIGGER instances_count_move AFTER UPDATE OF node_id ON instances WHEN new.node_id <> old.node_id BEGIN
  UPDATE nodes_instance_counts SET instances = instances - 1 WHERE node_id = old.node_id;
  INSERT INTO nodes_instance_counts (node_id, instances) SELECT id, 1 FROM nodes WHERE id = new.node_id
    ON CONFLICT (node_id) DO UPDATE SET instances = instances + 1;
END;
