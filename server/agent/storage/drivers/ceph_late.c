/* See ceph_late.h. */
#include "ceph_late.h"

#include "server/agent/system/host_context.h"
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

static char *marker_of(const struct pool *pool)
{
    return xasprintf("%s/disks/ceph-unregistered-%s", pool->host->state_dir, pool->spec->name);
}

bool ceph_late__is_requested(const struct pool *pool, const char *cluster)
{
    return pools__key(pool->spec, "volatile.ceph.register_later") != NULL && str_eq(cluster, "ceph");
}

int ceph_late__mark(const struct pool *pool, struct error *err)
{
    char *parent = xasprintf("%s/disks", pool->host->state_dir), *marker = marker_of(pool);
    const bool marked = dir_make(pool->folder, 0711, err) == STATUS_OK && dir_make(parent, 0700, err) == STATUS_OK &&
                        file_write_atomic(marker, "", 0, 0600, err) == STATUS_OK;
    free(marker);
    free(parent);
    return marked ? STATUS_OK : (int)err->code;
}

bool ceph_late__is_marked(const struct pool *pool)
{
    char *marker = marker_of(pool);
    const bool exists = access(marker, F_OK) == 0;
    free(marker);
    return exists;
}

int ceph_late__unmark(const struct pool *pool, struct error *err)
{
    char *marker = marker_of(pool);
    const int status =
        unlink(marker) != 0 && errno != ENOENT ? error_errno(err, errno, "Failed to remove %s", marker) : STATUS_OK;
    free(marker);
    return status;
}
