/* The leader's periodic jobs for image files: copying them to more members, and removing unknown ones. */
#include "holders.h"

#include "server/cluster/members.h"
#include "server/core/base/keys.h"
#include "server/core/scheduler/scheduler.h"
#include "unpacked.h"

#include <stdatomic.h>

enum { INTERVAL_MS = IMAGES_SYNC_INTERVAL_S * 1000 };

static atomic_bool copies_deferred;

void images_defer_copies(void)
{
    atomic_store(&copies_deferred, true);
}

static void remove_unknown(void)
{
    images_remove_unknown(the_daemon);
}

static int read_has_images(struct sql *sql, void *ud, struct error *err)
{
    return sql_get_int(sql, ud, err, "SELECT EXISTS (SELECT 1 FROM images)", "");
}

static void synchronize(void)
{
    /* An operation sends events to every member. A cluster that is being formed has no images and does not need one for
     * each join. If the read fails, the operation decides. */
    int64_t has_images = 0;
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_has_images, &has_images, NULL, ERROR_IGNORED);
    if (status == STATUS_OK && has_images == 0) {
        return;
    }
    struct error err = ERROR_INIT;
    if (images_synchronize(the_daemon, &err) != STATUS_OK) {
        log_warn("images.synchronize", "error=\"%s\"", err.text);
        scheduler_fail(&err);
    }
}

/* Sets *all_answer to false if one of them has died or is restarting. */
static size_t count_online_members(bool *all_answer)
{
    const struct view *view = view_get();
    size_t count = 0;
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state != MEMBER_PENDING && member_online(the_daemon, member->id)) {
            count++;
            *all_answer = *all_answer && member_connected(member->id);
        }
    }
    view_unref(view);
    return count;
}

/* Copies are due when a member has joined or come back, when their required number has changed, and every hour.
 * Deferred copies are due once the member that missed them answers again or is offline. */
static bool are_copies_due(int64_t elapsed_ms)
{
    static size_t known_members;
    static int64_t known_copies;
    bool all_answer = true;
    const size_t members = daemon_clustered(the_daemon) ? count_online_members(&all_answer) : 0;
    const bool deferred = all_answer && atomic_exchange(&copies_deferred, false);
    const int64_t copies = config_int("cluster.images_minimal_replica");
    const bool due = deferred || members > known_members || copies != known_copies || elapsed_ms >= INTERVAL_MS;
    known_members = members;
    known_copies = copies;
    return due && members >= 2;
}

void image_jobs_register(void)
{
    static const struct scheduler_job unknown = {
        .name = "unknown files", .interval_ms = INTERVAL_MS, .run = remove_unknown};
    static const struct scheduler_job copies = {.name = "image copies", .is_due = are_copies_due, .run = synchronize};
    scheduler_add(&unknown);
    scheduler_add(&copies);
    images_unpacked_register();
}
