-- additive: until it is applied, the leader reads all groups and identities for each view

-- The last 1,000 changes of roles, so that the leader reads only the changed rows (server/core/base/view_roles_read.c).
-- `kind` is 'g' for a group, 'p' for a provider group and 'i' for an identity. NULL means that anything may have changed.
CREATE TABLE principal_changes (id INTEGER PRIMARY KEY AUTOINCREMENT NOT NULL, kind TEXT, row_id INTEGER);
CREATE TRIGGER principal_changes_trim AFTER INSERT ON principal_changes BEGIN
  DELETE FROM principal_changes WHERE id <= new.id - 1000;
END;

CREATE TRIGGER auth_groups_insert_noted AFTER INSERT ON auth_groups BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES ('g', new.id);
END;
CREATE TRIGGER auth_groups_delete_noted AFTER DELETE ON auth_groups BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES (NULL, NULL);
END;
CREATE TRIGGER auth_groups_update_noted AFTER UPDATE OF id, name ON auth_groups BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES (NULL, NULL);
END;
CREATE TRIGGER auth_groups_permissions_insert_noted AFTER INSERT ON auth_groups_permissions BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES ('g', new.auth_group_id);
END;
CREATE TRIGGER auth_groups_permissions_delete_noted AFTER DELETE ON auth_groups_permissions BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES ('g', old.auth_group_id);
END;
CREATE TRIGGER auth_groups_permissions_update_noted AFTER UPDATE ON auth_groups_permissions BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES (NULL, NULL);
END;
CREATE TRIGGER projects_update_noted AFTER UPDATE OF name ON projects BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES (NULL, NULL);
END;

CREATE TRIGGER identity_provider_groups_delete_noted AFTER DELETE ON identity_provider_groups BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES (NULL, NULL);
END;
CREATE TRIGGER identity_provider_groups_update_noted AFTER UPDATE ON identity_provider_groups BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES (NULL, NULL);
END;
CREATE TRIGGER provider_group_links_insert_noted AFTER INSERT ON auth_groups_identity_provider_groups BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES ('p', new.identity_provider_group_id);
END;
CREATE TRIGGER provider_group_links_delete_noted AFTER DELETE ON auth_groups_identity_provider_groups BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES ('p', old.identity_provider_group_id);
END;
CREATE TRIGGER provider_group_links_update_noted AFTER UPDATE ON auth_groups_identity_provider_groups BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES (NULL, NULL);
END;

CREATE TRIGGER identities_insert_noted AFTER INSERT ON identities BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES ('i', new.id);
END;
CREATE TRIGGER identities_delete_noted AFTER DELETE ON identities BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES (NULL, NULL);
END;
CREATE TRIGGER identities_update_noted AFTER UPDATE OF id, certificate_id, issuer, subject ON identities BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES (NULL, NULL);
END;
CREATE TRIGGER identities_details_noted AFTER UPDATE OF label, labelled_at, blocked ON identities BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES ('i', new.id);
END;
CREATE TRIGGER identities_auth_groups_insert_noted AFTER INSERT ON identities_auth_groups BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES ('i', new.identity_id);
END;
CREATE TRIGGER identities_auth_groups_delete_noted AFTER DELETE ON identities_auth_groups BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES ('i', old.identity_id);
END;
CREATE TRIGGER identities_auth_groups_update_noted AFTER UPDATE ON identities_auth_groups BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES (NULL, NULL);
END;
CREATE TRIGGER certificates_update_noted AFTER UPDATE OF fingerprint ON certificates
WHEN new.fingerprint <> old.fingerprint BEGIN
  INSERT INTO principal_changes (kind, row_id) VALUES (NULL, NULL);
END;
