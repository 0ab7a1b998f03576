-- additive: until it is applied, a page of custom volumes sorts the names of all volumes in its pool
-- Every row has a name. The condition keeps the index from changing the plans of queries that do not repeat it.

CREATE INDEX storage_volumes_name ON storage_volumes (storage_pool_id, project_id, name) WHERE name <> '';
