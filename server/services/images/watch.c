/* When the leader has images copied to more members. On the controller's thread; the work on one of its own. */
#include "images.h"

#include "server/core/base/keys.h"
#include "server/cluster/members.h"
#include <stdatomic.h>

static atomic_bool synchronizing;

static void *unknown_main(void *ud)
{
    images_remove_unknown(ud);
    return NULL;
}

static void *synchronize_main(void *ud)
{
    struct error err = ERROR_INIT;
    if (images_synchronize(ud, &err) != STATUS_OK) {
        log_warn("images.synchronize", "error=\"%s\"", err.text);
    }
    atomic_store(&synchronizing, false);
    return NULL;
}

/* When members came, when more copies are wanted, and hourly. On a thread of its own: it may wait for other members. */
void images_watch(struct daemon *daemon, bool serves)
{
    static size_t members; /* that can hold images; who is away counts as soon as it is back */
    static int64_t copies, due_ms, unknown_due_ms;
    if (!serves) {
        return;
    }
    images_keep_fresh();
    if (time_mono_ms() >= unknown_due_ms && background_start("unknown files", unknown_main, daemon) == 0) {
        unknown_due_ms = time_mono_ms() + (int64_t)IMAGES_SYNC_INTERVAL_S * 1000;
    }
    if (!daemon_clustered(daemon)) {
        return;
    }
    const struct view *view = view_get();
    size_t now_members = 0;
    for (size_t i = 0; i < view->message->n_members; i++) {
        now_members += view->message->members[i]->state != 1 && member_online(daemon, view->message->members[i]->id);
    }
    view_unref(view);
    int64_t now_copies = config_int("cluster.images_minimal_replica"), now = time_mono_ms();
    bool wanted = now_members > members || now_copies != copies || now >= due_ms;
    if (!wanted || now_members < 2 || atomic_exchange(&synchronizing, true)) {
        members = now_members < members ? now_members : members;
        return;
    }
    members = now_members;
    copies = now_copies;
    due_ms = now + (int64_t)IMAGES_SYNC_INTERVAL_S * 1000;
    if (background_start("image copies", synchronize_main, daemon) != 0) {
        atomic_store(&synchronizing, false);
    }
}
