-- The project whose instance has caused this image to be cached in another project. While the image is `cached`, it
-- counts toward the disk quota of both (server/core/base/disk_usage.h).
ALTER TABLE images ADD COLUMN cached_for INTEGER REFERENCES projects (id) ON DELETE SET NULL;
CREATE INDEX images_cached_for ON images (cached_for);
