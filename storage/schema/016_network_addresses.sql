-- additive: until it is applied, overlay networks cannot be created

-- The addresses in an overlay. A row belongs to a member (node_id) or to a NIC (instance_id and device).
CREATE TABLE networks_addresses (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  network_id INTEGER NOT NULL REFERENCES networks (id) ON DELETE CASCADE,
  node_id INTEGER REFERENCES nodes (id) ON DELETE CASCADE,
  wire_mtu INTEGER NOT NULL DEFAULT 0,  -- as the member reported it; 0 = unknown
  instance_id INTEGER REFERENCES instances (id) ON DELETE CASCADE,
  device TEXT NOT NULL DEFAULT '',
  location INTEGER NOT NULL DEFAULT 0,  -- the instance's member
  name TEXT NOT NULL DEFAULT '',        -- the instance's name in lower case
  hwaddr TEXT NOT NULL DEFAULT '',
  fixed_ipv4 TEXT NOT NULL DEFAULT '',  -- what the NIC's options request: an address, "none" or nothing
  fixed_ipv6 TEXT NOT NULL DEFAULT '',
  granted INTEGER NOT NULL DEFAULT 1,   -- 0: the NIC conflicts with another, holds nothing and cannot start
  ipv4 INTEGER,                         -- as a number, so that the index finds gaps
  ipv6 TEXT,
  UNIQUE (network_id, ipv4),
  UNIQUE (network_id, ipv6),
  UNIQUE (node_id, network_id),
  UNIQUE (instance_id, device)
);
CREATE INDEX networks_addresses_hwaddr ON networks_addresses (network_id, hwaddr);
CREATE INDEX networks_addresses_name ON networks_addresses (network_id, name);

-- The most recent changes of NICs in each overlay, from which the leader sends differences to members.
CREATE TABLE networks_changes (
  id INTEGER PRIMARY KEY,
  network_id INTEGER NOT NULL REFERENCES networks (id) ON DELETE CASCADE,
  serial INTEGER NOT NULL,
  address_id INTEGER NOT NULL,          -- the row of networks_addresses, which may have been deleted
  UNIQUE (network_id, serial)
);
