-- additive: only an index.
-- Each placement reads the conditions of pools and networks, without reading the other warnings.
CREATE INDEX warnings_type_code ON warnings (type_code);
