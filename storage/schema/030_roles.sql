-- additive: until it is applied, there are no groups and no OIDC user has a permission

CREATE TABLE auth_groups (
    id INTEGER PRIMARY KEY AUTOINCREMENT NOT NULL,
    name TEXT NOT NULL UNIQUE,
    description TEXT NOT NULL DEFAULT ''
);
CREATE TABLE auth_groups_permissions (
    id INTEGER PRIMARY KEY AUTOINCREMENT NOT NULL,
    auth_group_id INTEGER NOT NULL REFERENCES auth_groups (id) ON DELETE CASCADE,
    project_id INTEGER REFERENCES projects (id) ON DELETE CASCADE, -- NULL for the server
    role INTEGER NOT NULL                                          -- covey.v1.Role
);
CREATE INDEX auth_groups_permissions_group ON auth_groups_permissions (auth_group_id);
CREATE INDEX auth_groups_permissions_project ON auth_groups_permissions (project_id);

-- Every OIDC user who has made a request, and the certificates that have been put into a group or blocked.
CREATE TABLE identities (
    id INTEGER PRIMARY KEY AUTOINCREMENT NOT NULL,
    certificate_id INTEGER UNIQUE REFERENCES certificates (id) ON DELETE CASCADE,
    issuer TEXT, -- NULL for a certificate, like the subject
    subject TEXT,
    label TEXT NOT NULL DEFAULT '',
    labelled_at INTEGER NOT NULL DEFAULT 0, -- Unix seconds
    blocked INTEGER NOT NULL DEFAULT 0,
    UNIQUE (subject, issuer)
);
CREATE INDEX identities_label ON identities (label);
CREATE TABLE identities_auth_groups (
    id INTEGER PRIMARY KEY AUTOINCREMENT NOT NULL,
    identity_id INTEGER NOT NULL REFERENCES identities (id) ON DELETE CASCADE,
    auth_group_id INTEGER NOT NULL REFERENCES auth_groups (id) ON DELETE CASCADE,
    UNIQUE (identity_id, auth_group_id)
);
CREATE INDEX identities_auth_groups_group ON identities_auth_groups (auth_group_id);

CREATE TABLE identity_provider_groups (
    id INTEGER PRIMARY KEY AUTOINCREMENT NOT NULL,
    name TEXT NOT NULL UNIQUE
);
CREATE TABLE auth_groups_identity_provider_groups (
    id INTEGER PRIMARY KEY AUTOINCREMENT NOT NULL,
    identity_provider_group_id INTEGER NOT NULL REFERENCES identity_provider_groups (id) ON DELETE CASCADE,
    auth_group_id INTEGER NOT NULL REFERENCES auth_groups (id) ON DELETE CASCADE,
    UNIQUE (identity_provider_group_id, auth_group_id)
);
CREATE INDEX auth_groups_identity_provider_groups_group ON auth_groups_identity_provider_groups (auth_group_id);
