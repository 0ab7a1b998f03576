/* See nfs_volumes.h. */
#include "nfs_volumes.h"

#include "proto/core/cleanup.h"
#include "server/model/storage/nfs_rules.h"

static const char *find_key(const VolumeSpec *volume, const char *prefix)
{
    AUTO(free_memory) char *key = xasprintf("%s%s", prefix, volume->id);
    return volume->pool != NULL ? pools__key(volume->pool, key) : NULL;
}

bool nfs_volume__has_directory(const VolumeSpec *volume)
{
    return find_key(volume, POOL_DIRECTORY_OF) != NULL;
}

const char *nfs_volume__other_writer(const VolumeSpec *volume)
{
    return find_key(volume, POOL_WRITER_OF);
}
