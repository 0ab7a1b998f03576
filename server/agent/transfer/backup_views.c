/* See backup_views.h. */
#include "backup_views.h"

#include "volume_copies.h"
#include <stdlib.h>

enum { VOLUME_STACK_BYTES = 8192 };

struct held_views {
    struct host *host;
    const Covey__Internal__V1__MakeBackupRequest *request;
    backup_views_fn *use;
    void *ud;
    const char **paths;
    size_t count;
    const char *consistency;
};

static int hold_rest(struct held_views *views, struct error *err);

static int add_view(void *ud, const char *path, struct error *err)
{
    struct held_views *views = ud;
    views->paths[views->count++] = path;
    return hold_rest(views, err);
}

static int hold_rest(struct held_views *views, struct error *err)
{
    return views->count < views->request->n_volumes
               ? volumes__still_as(views->host, views->request->volumes[views->count]->volume, &views->consistency,
                                   add_view, views, err)
               : views->use(views->ud, views->paths, views->consistency, err);
}

int backup_views_hold(struct host *host, const Covey__Internal__V1__MakeBackupRequest *request, backup_views_fn *use,
                      void *ud, struct error *err)
{
    const char **paths = xcalloc(request->n_volumes + 1, sizeof *paths);
    const int status = hold_rest(&(struct held_views){host, request, use, ud, paths, 0, ""}, err);
    free(paths);
    return status;
}

size_t backup_views_stack_bytes(const Covey__Internal__V1__MakeBackupRequest *request)
{
    return request->n_volumes * VOLUME_STACK_BYTES;
}
