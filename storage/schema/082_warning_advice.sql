-- A packed covey.v1.Advice. If it is empty, the advice is the text in `fix`, which only earlier releases have written,
-- or else that of the kind.
ALTER TABLE warnings ADD COLUMN advice BLOB NOT NULL DEFAULT x'';
-- See struct condition.
ALTER TABLE warnings ADD COLUMN peers TEXT NOT NULL DEFAULT '';
