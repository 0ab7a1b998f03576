-- additive: until it is applied, DNS zones cannot be created

CREATE TABLE networks_zones (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  project_id INTEGER NOT NULL REFERENCES projects (id) ON DELETE CASCADE,
  name TEXT NOT NULL COLLATE NOCASE UNIQUE,
  description TEXT NOT NULL DEFAULT '',
  record_bytes INTEGER NOT NULL DEFAULT 0, -- the sum of `size` of its records
  serial INTEGER NOT NULL DEFAULT 0,       -- the SOA record has the lower 32 bits
  digest TEXT NOT NULL DEFAULT ''          -- of the content that has this serial
);
CREATE INDEX networks_zones_project_id ON networks_zones (project_id);
CREATE INDEX networks_config_zones ON networks_config (key) WHERE key >= 'dns.zone.' AND key < 'dns.zone/';

CREATE TABLE networks_zones_config (
  id INTEGER PRIMARY KEY,
  network_zone_id INTEGER NOT NULL REFERENCES networks_zones (id) ON DELETE CASCADE,
  key TEXT NOT NULL,
  value TEXT NOT NULL,
  UNIQUE (network_zone_id, key)
);

CREATE TABLE networks_zones_records (
  id INTEGER PRIMARY KEY,
  network_zone_id INTEGER NOT NULL REFERENCES networks_zones (id) ON DELETE CASCADE,
  name TEXT NOT NULL COLLATE NOCASE,
  size INTEGER NOT NULL,  -- what it counts against the zone's limit
  wire BLOB,              -- its entries in DNS wire format
  content TEXT NOT NULL,  -- the API's JSON
  UNIQUE (network_zone_id, name)
);

-- The DHCP leases that members last reported for bridges with zones. They outlast a member's absence and a change of
-- leader, so that neither changes a zone.
CREATE TABLE zone_leases (
  id INTEGER PRIMARY KEY,
  network_id INTEGER NOT NULL REFERENCES networks (id) ON DELETE CASCADE,
  node_id INTEGER NOT NULL REFERENCES nodes (id) ON DELETE CASCADE,
  instance_id INTEGER NOT NULL REFERENCES instances (id) ON DELETE CASCADE,
  address TEXT NOT NULL,
  missed INTEGER NOT NULL DEFAULT 0, -- the member's last report lacked it
  UNIQUE (network_id, node_id, address)
);
CREATE INDEX zone_leases_instance_id ON zone_leases (instance_id);
