/* See upgrade_wait.h. */
#include "upgrade_wait.h"

#include "members.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/conditions.h"
#include "server/core/base/phase.h"
#include "server/core/base/state.h"
#include "server/core/warnings/publish.h"
#include "upgrade.h"
#include <stdatomic.h>
#include <stdlib.h>

enum {
    STEPS_MS = 60 * 1000,    /* for the schema steps before a removal */
    PRECEDING_API_LEVEL = 9, /* of the oldest release beside which a blocked member keeps its services */
};

#define PRECEDING_RELEASE "0.5"

struct versions {
    const char *waiting, *older; /* the names of members, or NULL */
    bool skips_release;
};

static struct versions compare_members(struct arena *arena)
{
    struct versions out = {0};
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state == MEMBER_PENDING) {
            continue;
        }
        const char **names = level_show(view->message, member->id).blocked ? &out.waiting : &out.older;
        *names =
            *names == NULL ? arena_strdup(arena, member->name) : arena_printf(arena, "%s, %s", *names, member->name);
        out.skips_release = out.skips_release || member->api_extensions < PRECEDING_API_LEVEL;
    }
    view_unref(view);
    return out;
}

const char *upgrade_describe(struct arena *arena)
{
    const struct versions versions = compare_members(arena);
    if (versions.waiting == NULL) {
        return NULL;
    }
    return arena_printf(arena,
                        "An upgrade is under way. Still to upgrade: %s. Until then, instances on %s keep running, but "
                        "cannot be started, changed, backed up or replicated, and none can fail over there.%s",
                        versions.older, versions.waiting,
                        versions.skips_release ? " Only an upgrade from " PRECEDING_RELEASE " can go host by host. "
                                                 "Upgrade all hosts now, or install " PRECEDING_RELEASE " on all first."
                                               : "");
}

int upgrade_refuse(struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const char *older = compare_members(&arena).older;
    return error_because(err, CAUSE_UPGRADE_PENDING, STATUS_UNAVAILABLE, DAEMON_BLOCKED_TEXT "%s%s",
                         older != NULL ? "; still to upgrade: " : "", older != NULL ? older : "");
}

int64_t upgrade_blocked_since_ns(uint64_t member)
{
    static _Atomic int64_t began_ns;
    bool is_under_way = false;
    const struct view *view = view_get();
    const bool is_blocked = level_show(view->message, member).blocked;
    for (size_t i = 0; i < view->message->n_members && !is_under_way; i++) {
        is_under_way = level_show(view->message, view->message->members[i]->id).blocked;
    }
    view_unref(view);
    if (!is_under_way || began_ns == 0) {
        began_ns = is_under_way ? time_unix_ns() : 0;
    }
    return is_blocked ? began_ns : 0;
}

void upgrade_report_wait(int64_t waited_ms)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct condition overdue = {.kind = WARNING_VERSION, .escalation = 1};
    const int64_t planned_ms = getenv("COVEY_TEST_UPGRADE_OVERDUE") != NULL ? 1 : UPGRADE_PLANNED_MS;
    const char *state = waited_ms >= planned_ms ? upgrade_describe(&arena) : NULL;
    if (state == NULL) {
        condition_clear(&overdue);
        return;
    }
    overdue.cause = arena_printf(&arena, "It has waited for the other members for more than an hour. %s", state);
    condition_set(&overdue);
    conditions_publish_start();
}

int upgrade_finish_without(uint64_t member, const char *name, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (member == daemon_id(the_daemon) || member_connected(member)) {
        return error_because(err, CAUSE_UPGRADE_PENDING, STATUS_FAILED_PRECONDITION,
                             "Member %s still answers. Finish the upgrade before you remove it", name);
    }
    attach_forget(member); /* with the version that it has announced */
    if (upgrade_count_as_current(the_daemon, member, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct versions versions = compare_members(&arena);
    if (versions.waiting != NULL) {
        return error_because(err, CAUSE_UPGRADE_PENDING, STATUS_FAILED_PRECONDITION,
                             "The upgrade no longer waits for %s, but still for %s. Upgrade or remove the members that "
                             "it waits for, and then remove %s again",
                             name, versions.older, name);
    }
    const int64_t end_ms = time_mono_ms() + STEPS_MS;
    for (unsigned seen = 0; daemon_phase() == DAEMON_BLOCKED && time_mono_ms() < end_ms;) {
        seen = state_wait_change(seen, end_ms - time_mono_ms());
    }
    if (daemon_phase() != DAEMON_READY) {
        return error_set(err, STATUS_UNAVAILABLE,
                         "The upgrade no longer waits for %s. Remove it again when this "
                         "member serves",
                         name);
    }
    return STATUS_OK;
}
