-- additive: older members give no bridged NICs on physical networks, and newer ones wait for this step.
-- The members on which the parent of a physical network is a bridge. A network with such a row is a LAN.
CREATE TABLE networks_lans (
  network_id INTEGER NOT NULL REFERENCES networks (id) ON DELETE CASCADE,
  node_id INTEGER NOT NULL REFERENCES nodes (id) ON DELETE CASCADE,
  PRIMARY KEY (network_id, node_id)
);
