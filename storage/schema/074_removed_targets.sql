-- The forced removal of a backup target left its name in the keys that used it, so a later target of that name would
-- have received those backups. A removal now marks the references, and this step marks the earlier ones.
CREATE TABLE existing_targets AS SELECT DISTINCT substr(stem, 16, length(stem) - 16) AS name
  FROM (SELECT rtrim(key, replace(key, '.', '')) AS stem FROM config WHERE key GLOB 'backups.target.*.*');
UPDATE config SET value = value || '@removed'
  WHERE key = 'backups.database.target' AND value <> '' AND value NOT IN (SELECT name FROM existing_targets);
UPDATE profiles_config SET value = value || '@removed'
  WHERE key = 'backups.target' AND value <> '' AND value NOT IN (SELECT name FROM existing_targets);
UPDATE instances_config SET value = value || '@removed'
  WHERE key = 'backups.target' AND value <> '' AND value NOT IN (SELECT name FROM existing_targets);
UPDATE storage_volumes_config SET value = value || '@removed'
  WHERE key = 'backups.target' AND value <> '' AND value NOT IN (SELECT name FROM existing_targets);
DROP TABLE existing_targets;
