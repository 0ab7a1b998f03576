-- additive: until it is applied, MAAS cannot be configured

-- The name of each member's machine in MAAS, as the member reported it.
CREATE TABLE maas_machines (
  node_id INTEGER PRIMARY KEY REFERENCES nodes (id) ON DELETE CASCADE,
  name TEXT NOT NULL
);

-- The device of each instance in MAAS. A row outlives its instance until the device is deleted.
CREATE TABLE maas_devices (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  instance_id INTEGER NOT NULL UNIQUE,
  nics TEXT NOT NULL DEFAULT '',        -- what MAAS is to know of the NICs, as JSON; empty if there are none
  applied TEXT NOT NULL DEFAULT '',     -- digest of the state that MAAS has confirmed; empty during a change
  refused TEXT NOT NULL DEFAULT '',     -- digest of the state that MAAS last refused
  url TEXT NOT NULL DEFAULT '',         -- the server that knows system_id
  system_id TEXT NOT NULL DEFAULT '',
  -- These find the device without its system_id. They are written before it is created.
  hostname TEXT NOT NULL DEFAULT '',
  domain TEXT NOT NULL DEFAULT '',
  hwaddr TEXT NOT NULL DEFAULT '',
  requested_at INTEGER NOT NULL DEFAULT 0 -- Unix seconds of a creation request that got no answer
);

-- The maas.subnet.* keys that earlier versions stored in networks without effect. They stay inactive until changed.
CREATE TABLE maas_inactive_keys (
  network_id INTEGER NOT NULL REFERENCES networks (id) ON DELETE CASCADE,
  key TEXT NOT NULL,
  PRIMARY KEY (network_id, key)
);
INSERT INTO maas_inactive_keys (network_id, key)
  SELECT DISTINCT network_id, key FROM networks_config
  WHERE key IN ('maas.subnet.ipv4', 'maas.subnet.ipv6') ORDER BY 1, 2;
