-- additive: only indexes.
-- The leader finds the instances with boot.without_quorum after each change, without reading the other keys.
CREATE INDEX instances_config_without_quorum ON instances_config (instance_id) WHERE key = 'boot.without_quorum';
CREATE INDEX profiles_config_without_quorum ON profiles_config (profile_id) WHERE key = 'boot.without_quorum';
