-- incompatible: an older leader would give the ports and grants of a deleted object to the next one of its name.

-- What the names in forwards and load balancers stand for; see server/services/networks/addresses/targets.h.
CREATE TABLE networks_targets (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    forward_id INTEGER REFERENCES networks_forwards (id) ON DELETE CASCADE, -- exactly one of these two is set
    balancer_id INTEGER REFERENCES networks_load_balancers (id) ON DELETE CASCADE,
    label TEXT NOT NULL, -- the target_address in the content: NAME or PROJECT/NAME
    instance_id INTEGER REFERENCES instances (id) ON DELETE SET NULL,
    -- The target outlasts its instance, until this project has an instance with this name.
    kept_project_id INTEGER REFERENCES projects (id) ON DELETE SET NULL,
    kept_name TEXT,
    passes_on INTEGER NOT NULL DEFAULT 1 -- that instance gets the target; otherwise the target is withdrawn then
);
CREATE INDEX networks_targets_forward ON networks_targets (forward_id);
CREATE INDEX networks_targets_balancer ON networks_targets (balancer_id);
CREATE INDEX networks_targets_instance ON networks_targets (instance_id, kept_project_id, kept_name);
CREATE INDEX networks_targets_project ON networks_targets (kept_project_id);

-- A target stays kept while its next instance is being created, which may fail. A failed deletion keeps nothing.
CREATE TRIGGER networks_targets_settle AFTER UPDATE OF phase ON instances WHEN new.phase = 0 AND old.phase <> 0 BEGIN
    UPDATE networks_targets SET kept_project_id = NULL WHERE instance_id = new.id AND kept_project_id IS NOT NULL;
END;

-- Nobody has asked to keep the targets of instances that are already deleted, so they do not pass on. The doctor
-- reports them. One that still has an address has lost its instance with a member, and is withdrawn.
WITH listeners (forward_id, balancer_id, network_id, content) AS (
    SELECT id, NULL, network_id, content FROM networks_forwards
    UNION ALL SELECT NULL, id, network_id, content FROM networks_load_balancers
), named AS (
    SELECT forward_id, balancer_id, t.key AS label, json_extract(t.value, '$.id') AS former_id,
           json_extract(t.value, '$.address') AS address, substr(t.key, instr(t.key, '/') + 1) AS name,
           iif(instr(t.key, '/'), (SELECT id FROM projects WHERE name = substr(t.key, 1, instr(t.key, '/') - 1)),
               n.project_id) AS project_id
      FROM listeners JOIN networks AS n ON n.id = network_id,
           json_each(iif(json_valid(content), content, '{}'), '$.targets') AS t
), bound AS (
    SELECT named.*, coalesce((SELECT id FROM instances WHERE id = former_id),
                             (SELECT id FROM instances AS i WHERE i.project_id = named.project_id
                                                              AND i.name = named.name)) AS instance_id
      FROM named
)
INSERT INTO networks_targets (forward_id, balancer_id, label, instance_id, kept_project_id, kept_name, passes_on)
SELECT forward_id, balancer_id, label, instance_id, iif(instance_id IS NULL AND address = '', project_id, NULL), name,
       instance_id IS NOT NULL
  FROM bound;

-- The DNS names that instances have given up; see server/services/networks/addresses/former_names.h.
CREATE TABLE networks_former_names (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    network_id INTEGER NOT NULL REFERENCES networks (id) ON DELETE CASCADE,
    project_id INTEGER NOT NULL REFERENCES projects (id) ON DELETE CASCADE,
    name TEXT NOT NULL COLLATE NOCASE,
    released_date INTEGER NOT NULL,
    UNIQUE (network_id, name)
);
CREATE INDEX networks_former_names_project ON networks_former_names (project_id, network_id);

-- The network or project that a pending peer names is gone, so the peer never connects.
ALTER TABLE networks_peers ADD COLUMN is_void INTEGER NOT NULL DEFAULT 0;
UPDATE networks_peers SET is_void = 1 WHERE target_network_id IS NULL AND NOT EXISTS (
    SELECT 1 FROM networks AS n JOIN projects AS p ON p.id = n.project_id
     WHERE p.name = target_network_project AND n.name = target_network_name);

-- A grant for an object that does not exist becomes "missing/NAME", which no object can be called, and is reported. The
-- list of networks may also name the host's interfaces, and networks that the project is allowed to create.
WITH entries AS (
    SELECT c.id, c.project_id, c.key, trim(e.value) AS entry,
           iif(c.key = 'restricted.networks.subnets', substr(trim(e.value), 1, instr(trim(e.value), ':') - 1),
               trim(e.value)) AS name
      FROM projects_config AS c, json_each('[' || replace(json_quote(c.value), ',', '","') || ']') AS e
     WHERE c.key IN ('restricted.cluster.groups', 'restricted.networks.access', 'restricted.networks.subnets',
                     'restricted.networks.uplinks')
), checked AS (
    SELECT id, entry, entry <> '' AND CASE
        WHEN key = 'restricted.cluster.groups' THEN name NOT IN (SELECT name FROM cluster_groups)
        WHEN key = 'restricted.networks.access' AND EXISTS (
            SELECT 1 FROM projects_config AS o WHERE o.project_id = entries.project_id AND (
                (o.key = 'restricted.devices.nic' AND o.value = 'allow') OR
                (o.key = 'features.networks' AND o.project_id <> 1 AND lower(o.value) IN ('true', '1', 'yes', 'on'))))
            THEN 0
        ELSE name NOT IN (SELECT name FROM networks WHERE project_id = 1) END AS is_missing
      FROM entries
), lists AS MATERIALIZED (
    SELECT id, group_concat(iif(is_missing, 'missing/', '') || entry) AS value FROM checked
     GROUP BY id HAVING max(is_missing)
)
UPDATE projects_config SET value = lists.value FROM lists WHERE lists.id = projects_config.id;
