-- additive: until it is applied, login links for the web UI are refused

CREATE TABLE logins (
    id INTEGER PRIMARY KEY AUTOINCREMENT NOT NULL,
    uuid TEXT NOT NULL UNIQUE,
    digest TEXT NOT NULL UNIQUE, -- of the link's secret while pending, then of the cookie's
    active INTEGER NOT NULL DEFAULT 0,
    owner TEXT NOT NULL,         -- a certificate's fingerprint, or a local user's name
    local INTEGER NOT NULL,      -- the owner is a local administrator
    certificate TEXT NOT NULL,   -- PEM, if an authority vouches for the owner instead of the trust store
    certificate_id INTEGER REFERENCES certificates (id) ON DELETE CASCADE,
    address TEXT NOT NULL DEFAULT '',
    created_at INTEGER NOT NULL, -- Unix seconds
    expires_at INTEGER NOT NULL
);
