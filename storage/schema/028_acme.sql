-- additive: until it is applied, acme.domain cannot be set
-- The ACME account, its certificate and the last order. There is at most one row.

CREATE TABLE acme (
  id INTEGER PRIMARY KEY CHECK (id = 1),
  account_owner TEXT NOT NULL DEFAULT '', -- the authority's URL and the e-mail address
  account_key TEXT NOT NULL DEFAULT '',
  account TEXT NOT NULL DEFAULT '',       -- the registration, as lego stores it
  certificate TEXT NOT NULL DEFAULT '',   -- the chain
  key TEXT NOT NULL DEFAULT '',
  subject TEXT NOT NULL DEFAULT '',       -- the authority's URL and the domains that the certificate was ordered for
  order_settings TEXT NOT NULL DEFAULT '', -- the SHA-256 of the last order's settings
  order_date INTEGER NOT NULL DEFAULT 0,  -- when the last order began
  failures INTEGER NOT NULL DEFAULT 0,    -- orders since the last success, including one in progress
  error TEXT NOT NULL DEFAULT ''
);
