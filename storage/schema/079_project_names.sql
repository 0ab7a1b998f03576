-- On bridges and overlays, DNS names belong to projects (docs/design/names.md). Type 3 is OVN, where they are shared.
UPDATE networks_addresses SET name = (SELECT project_id FROM instances WHERE id = instance_id) || '_' || name
 WHERE instance_id IN (SELECT id FROM instances WHERE project_id <> 1)
   AND network_id IN (SELECT id FROM networks WHERE type <> 3);
DELETE FROM networks_former_names WHERE network_id IN (SELECT id FROM networks WHERE type <> 3);
