-- additive: until it is applied, OVN networks cannot be created

-- For the NIC of an OVN network, a JSON object with those of its options that concern the network: routes and ACLs.
ALTER TABLE networks_addresses ADD COLUMN options TEXT NOT NULL DEFAULT '{}';
CREATE INDEX networks_addresses_options ON networks_addresses (network_id) WHERE options <> '{}';

-- One row, written with the first OVN network. It distinguishes this cluster's rows in OVN from those of others.
CREATE TABLE ovn_identity (id INTEGER PRIMARY KEY CHECK (id = 1), uuid TEXT NOT NULL);

-- What each member has last reported about its Open vSwitch.
CREATE TABLE nodes_ovn (
  node_id INTEGER PRIMARY KEY REFERENCES nodes (id) ON DELETE CASCADE,
  chassis TEXT NOT NULL,
  southbound TEXT NOT NULL,
  state INTEGER NOT NULL DEFAULT 0 -- of its uplinks: 0 none, 1 all connected, 2 connecting failed
);
