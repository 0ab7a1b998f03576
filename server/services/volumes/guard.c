/* See guard.h. */
#include "guard.h"

#include "nfs.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "shown_users.h"

static int guard_users(struct sql *sql, const struct volume *volume, enum data_loss loss, const char *project,
                       struct arena *arena, struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    if (volume_users(sql, volume, arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (users[i].instance == 0 || data_guard_instance(sql, users[i].instance, loss, err) == STATUS_OK) {
            continue;
        }
        if (err->cause == CAUSE_PROTECTED && (project == NULL || !volume_user_is_in(&users[i], project, arena))) {
            *err = (struct error)ERROR_INIT;
            error_because(err, CAUSE_PROTECTED, STATUS_FAILED_PRECONDITION,
                          "An instance that attaches it is protected by " DELETE_PROTECTION_KEY);
            error_hint(err, "use another volume, or have that key set to false");
        }
        return error_prefix(err, "Cannot replace the content of storage volume \"%s\"", volume->name);
    }
    return STATUS_OK;
}

int volume_guard_content(struct sql *sql, const struct volume *volume, enum data_loss loss, const char *project,
                         struct error *err)
{
    if (volume_check_replaceable(volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return guard_users(sql, volume, loss, project, &arena, err);
}

static volume_replicas_guard *replicas_guard;

void volume_guard_replicas_with(volume_replicas_guard *guard)
{
    replicas_guard = guard;
}

int volume_guard_replicas(int64_t volume, const char *project, struct arena *arena, struct error *err)
{
    covey_assert(replicas_guard != NULL);
    return replicas_guard(volume, project, arena, err);
}
