-- additive: one column; identities are not linked until this step has run.
-- The other subject of the same person, at a provider whose ID tokens and access tokens differ. The two rows name each
-- other, have the same groups, and are blocked and deleted together.
ALTER TABLE identities ADD COLUMN linked_id INTEGER;
