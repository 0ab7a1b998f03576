-- additive: until it is applied, OIDC accounts cannot log in to the web UI

-- If the owner is an OIDC account: its text (proto/rpc/account.h). `owner` is then the account's ID.
ALTER TABLE logins ADD COLUMN account TEXT NOT NULL DEFAULT '';
