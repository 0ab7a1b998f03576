-- additive: until it is applied, networks have no load balancers and no peers
-- `content` holds the writable fields as the API's JSON.

CREATE TABLE networks_load_balancers (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  network_id INTEGER NOT NULL REFERENCES networks (id) ON DELETE CASCADE,
  listen_address TEXT NOT NULL,
  content TEXT NOT NULL,
  UNIQUE (network_id, listen_address)
);

-- Two networks are connected when each has a row whose target_network_id is the other.
CREATE TABLE networks_peers (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  network_id INTEGER NOT NULL REFERENCES networks (id) ON DELETE CASCADE,
  name TEXT NOT NULL,
  content TEXT NOT NULL,
  target_network_project TEXT NOT NULL, -- as requested; neither has to exist
  target_network_name TEXT NOT NULL,
  target_network_id INTEGER REFERENCES networks (id) ON DELETE SET NULL, -- NULL while pending
  UNIQUE (network_id, name),
  UNIQUE (network_id, target_network_project, target_network_name)
);
CREATE INDEX networks_peers_target ON networks_peers (target_network_id);
