/* See backup_views.h. */
#include "backup_views.h"

#include <stdlib.h>

enum { VOLUME_STACK_BYTES = 8192 };

struct held_views {
    struct host *host;
    const Covey__Internal__V1__MakeBackupRequest *request;
    backup_views_fn *use;
    void *ud;
    const char **paths;
    size_t count;
    struct backup_read *last;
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
    const size_t total = views->request->n_volumes;
    struct backup_read snapshot = {0};
    if (views->count == total) {
        return views->use(views->ud, views->paths, err);
    }
    return stable_read__for_backup(views->host, views->request->volumes[views->count]->volume,
                                   views->count + 1 == total ? views->last : &snapshot, add_view, views, err);
}

int backup_views_hold(struct host *host, const Covey__Internal__V1__MakeBackupRequest *request, backup_views_fn *use,
                      void *ud, struct backup_read *last, struct error *err)
{
    const char **paths = xcalloc(request->n_volumes + 1, sizeof *paths);
    *last = (struct backup_read){.without_freeze = request->without_freeze,
                                 .accepts_inconsistent = request->accepts_inconsistent,
                                 .is_paused = last->is_paused,
                                 .consistency = ""};
    const int status = hold_rest(&(struct held_views){host, request, use, ud, paths, 0, last}, err);
    free(paths);
    return status;
}

size_t backup_views_stack_bytes(const Covey__Internal__V1__MakeBackupRequest *request)
{
    size_t count = request->n_volumes;
    for (size_t i = 0; i < request->n_others; i++) {
        count = request->others[i]->n_volumes > count ? request->others[i]->n_volumes : count;
    }
    for (size_t i = 0; i < request->n_carried; i++) {
        count += request->carried[i]->n_volumes + 1;
    }
    return count * VOLUME_STACK_BYTES;
}
