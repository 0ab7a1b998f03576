-- additive: until it is applied, the search for duplicate addresses reads whole tables

CREATE INDEX instances_config_hwaddr ON instances_config (value COLLATE NOCASE) WHERE key LIKE 'volatile.%.hwaddr';
CREATE INDEX instances_devices_config_value ON instances_devices_config (key, value COLLATE NOCASE);
CREATE INDEX profiles_devices_config_value ON profiles_devices_config (key, value COLLATE NOCASE);
