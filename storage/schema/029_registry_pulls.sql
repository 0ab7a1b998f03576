-- additive: until it is applied, images cannot be pulled from OCI registries
-- Which project has pulled an image from a registry, and by which name.

CREATE TABLE images_pulls (
  id INTEGER PRIMARY KEY AUTOINCREMENT,             -- the highest one of a name is its latest pull
  image_id INTEGER NOT NULL REFERENCES images (id) ON DELETE CASCADE,
  project_id INTEGER NOT NULL REFERENCES projects (id) ON DELETE CASCADE, -- it may share another one's images
  server TEXT NOT NULL,
  reference TEXT NOT NULL,
  digest TEXT NOT NULL,                             -- of the manifest, without "sha256:"
  credentials TEXT NOT NULL,                        -- USER:PASSWORD, for updates; '' = anonymous
  UNIQUE (image_id, project_id, server, reference)
);
CREATE INDEX images_pulls_project_id ON images_pulls (project_id, server, reference);
CREATE INDEX images_pulls_digest ON images_pulls (digest);

-- Images that were pulled only with credentials. They serve only the projects that have a row in images_pulls.
CREATE TABLE images_private (
  image_id INTEGER PRIMARY KEY REFERENCES images (id) ON DELETE CASCADE
);
