-- additive: until it is applied, the leader's sweep reads all volumes to find the unfinished ones

CREATE INDEX storage_volumes_unfinished ON storage_volumes (type) WHERE term <> 0;
