/* See bases.h. A removal drops the volume and then its bases, and bases__keep() renames and then looks for the volume,
 * so one of the two drops a base that arrives during a removal. Startup drops those that a crash has left. */
#include "bases.h"

#include "server/model/storage/volume_kinds.h"
#include "volumes.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const char *const prefixes[BASE_SIDES] = {
    [BASE_SENT] = "sent-", [BASE_RECEIVED] = VOLUME_BASE_PREFIX, [BASE_BACKUP] = VOLUME_BACKUP_BASE_PREFIX};

char *bases__path(const char *pool, enum base_side side, const char *id)
{
    return xasprintf("%s/%s/%s%s", pool, volumes__folder(COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT),
                     prefixes[side], id);
}

const char *bases__owner(const char *name, enum base_side side)
{
    return str_prefix(name, prefixes[side]) ? name + strlen(prefixes[side]) : NULL;
}

bool bases__is_name(const char *name)
{
    return bases__owner(name, BASE_SENT) != NULL || bases__owner(name, BASE_RECEIVED) != NULL ||
           bases__owner(name, BASE_BACKUP) != NULL;
}

static bool volume_is_gone(const char *pool, const char *id)
{
    bool gone = true;
    for (size_t kind = 0; kind < VOLUME_FOLDERS && gone; kind++) {
        char *path = xasprintf("%s/%s/%s", pool, volumes__folder(kind), id);
        gone = access(path, F_OK) < 0 && errno == ENOENT;
        free(path);
    }
    return gone;
}

bool bases__is_orphan(const char *pool, const char *name)
{
    for (enum base_side side = 0; side < BASE_SIDES; side++) {
        const char *id = bases__owner(name, side);
        if (id != NULL) {
            return volume_is_gone(pool, id);
        }
    }
    return false;
}

int bases__keep(struct host *host, const char *pool, enum base_side side, const char *id, const char *unfinished,
                struct error *err)
{
    char *path = bases__path(pool, side, id);
    int status = STATUS_OK;
    if (rename(unfinished, path) == 0) {
        status = volume_is_gone(pool, id) ? volumes__drop(host, path, err) : STATUS_OK;
    } else {
        const bool exists = errno == ENOTEMPTY || errno == EEXIST;
        status = exists ? STATUS_OK : error_errno(err, errno, "Failed to rename %s", unfinished);
        if (volumes__drop(host, unfinished, ERROR_IGNORED) != STATUS_OK) {
            log_warn("stream.clean", "path=%s", unfinished); /* the next start removes it */
        }
    }
    free(path);
    return status;
}

/* Startup drops a base that a power loss has brought back. Its removal therefore needs no commit of its own, which
 * volumes__drop() skips for an unfinished volume. */
static int drop_orphan(struct host *host, const char *path, struct error *err)
{
    const char *name = strrchr(path, '/') + 1;
    char *unfinished = xasprintf("%.*s" VOLUME_UNFINISHED "%s", (int)(name - path), path, name);
    const int status = volumes__drop(host, rename(path, unfinished) == 0 ? unfinished : path, err);
    free(unfinished);
    return status;
}

int bases__drop(struct host *host, const char *volume, struct error *err)
{
    const char *id = strrchr(volume, '/') + 1;
    const char *kind = memrchr(volume, '/', (size_t)(id - 1 - volume));
    char *pool = xasprintf("%.*s", (int)(kind - volume), volume);
    int status = STATUS_OK;
    for (enum base_side side = 0; side < BASE_SIDES && status == STATUS_OK; side++) {
        char *path = bases__path(pool, side, id);
        status = access(path, F_OK) == 0 ? drop_orphan(host, path, err) : STATUS_OK;
        free(path);
    }
    free(pool);
    return status;
}
