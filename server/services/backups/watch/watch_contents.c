/* The conditions that follow from what the catalogs contain: times in the future, and data that has disappeared. */
#include "watch.h"

#include "server/agent/system/conditions.h"
#include "server/services/backups/retention.h"

/* A target that this leader could never read gives no evidence, so no condition ends while there is one. */
void watch_publish(enum warning_kind kind, struct condition *found, size_t count)
{
    if (inventory_is_complete()) {
        conditions_replace(kind, true, found, count);
        return;
    }
    for (size_t i = 0; i < count; i++) {
        found[i].by_leader = true;
        condition_set(&found[i]);
    }
}

static void check_future(struct arena *arena)
{
    struct future_backups *targets = NULL;
    const size_t count = inventory_list_future(arena, &targets);
    struct condition *found = arena_alloc(arena, (count + 1) * sizeof *found);
    for (size_t i = 0; i < count; i++) {
        const struct future_backups *one = &targets[i];
        found[i] = (struct condition){
            .kind = WARNING_BACKUP_FUTURE,
            .part = one->target,
            .cause = arena_printf(arena,
                                  "The backup target \"%s\" has %zu backup%s with a time in the future, such as %s. A "
                                  "clock was wrong then, or is wrong now.",
                                  one->target, one->count, one->count == 1 ? "" : "s", one->key)};
    }
    watch_publish(WARNING_BACKUP_FUTURE, found, count);
}

struct emptied_check {
    struct arena *arena;
    struct emptied_object *stored;
    size_t stored_count;
    struct condition *found;
    size_t count;
};

int watch_load_owner(struct sql *sql, const struct stored_object *object, struct arena *arena, struct backup_owner *out,
                     struct error *err)
{
    struct error why = ERROR_INIT;
    *out = (struct backup_owner){0};
    const int status = object->kind == STORED_VOLUME ? volume_load(sql, object->id, arena, &out->volume, &why)
                                                     : instance_load_id(sql, object->id, arena, &out->instance, &why);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    *out = (struct backup_owner){0};
    if (status == STATUS_NOT_FOUND) {
        return STATUS_OK;
    }
    *err = why;
    return status;
}

struct condition watch_condition_of(enum warning_kind kind, const struct backup_owner *owner, const char *target,
                                    struct arena *arena)
{
    const struct volume *volume = owner->volume;
    if (volume == NULL) {
        return (struct condition){.kind = kind,
                                  .object = CONDITION_INSTANCE,
                                  .project = owner->instance->project,
                                  .name = owner->instance->name,
                                  .part = target};
    }
    return (struct condition){.kind = kind,
                              .object = CONDITION_VOLUME,
                              .project = volume->project,
                              .pool = volume->pool,
                              .name = volume->name,
                              .part = arena_printf(arena, "%s %s", target, volume->remote ? "" : volume->member_name)};
}

/* The target is "" for a backup on the object's member. */
static int add_emptied(struct sql *sql, struct emptied_check *check, const struct emptied_object *one,
                       struct error *err)
{
    struct arena *arena = check->arena;
    struct backup_owner owner;
    if (watch_load_owner(sql, &one->object, arena, &owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((owner.volume == NULL && owner.instance == NULL) || !retention_keeps_contents(&owner)) {
        return STATUS_OK;
    }
    const char *target = one->object.target;
    struct condition condition = watch_condition_of(WARNING_BACKUP_EMPTIED, &owner, target, arena);
    condition.cause = arena_printf(arena, "%s has become empty, and its last backup with contents is kept %s%s: %s",
                                   owner.volume != NULL ? "The volume" : "The root disk",
                                   str_empty(target) ? "on its member" : "in ", target, one->backup);
    check->found = arena_grow(arena, check->found, check->count, sizeof condition);
    check->found[check->count++] = condition;
    return STATUS_OK;
}

static int read_emptied(struct sql *sql, void *ud, struct error *err)
{
    struct emptied_check *check = ud;
    struct row_finding *rows = NULL;
    size_t count = 0;
    if (retention_find_in_rows(sql, check->arena, &rows, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const struct emptied_object one = {{"", rows[i].kind, rows[i].id}, rows[i].last_contents};
        if (one.backup != NULL && add_emptied(sql, check, &one, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < check->stored_count; i++) {
        if (add_emptied(sql, check, &check->stored[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int watch_check_contents(struct arena *arena, struct error *err)
{
    struct emptied_check check = {.arena = arena};
    check.stored_count = inventory_list_emptied(arena, &check.stored);
    if (daemon_read(the_daemon, DB_LOCAL, read_emptied, &check, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (daemon_leads(the_daemon)) {
        watch_publish(WARNING_BACKUP_EMPTIED, check.found, check.count);
        check_future(arena);
    }
    return STATUS_OK;
}
