/* The condition about objects whose last backup is inconsistent or incomplete. */
#include "watch.h"

#include "proto/core/time_units.h"
#include "server/model/advice.h"
#include "server/services/backups/retention.h"
#include "server/services/backups/set.h"
#include "server/services/volumes/nfs.h"

struct flaw_check {
    struct arena *arena;
    struct flawed_object *stored;
    size_t stored_count;
    struct condition *found;
    size_t count;
};

/* The instance of a set is stored after its volumes, and then reports for them. */
static int find_running_set(struct sql *sql, const struct flawed_object *one, bool *runs, struct error *err)
{
    int64_t count = 0;
    const int status = sql_get_int(sql, &count, err,
                                   "SELECT count(*) FROM backups WHERE operation <> '' AND instance_id IS NOT NULL"
                                   " AND creation_date / ?1 = ?2",
                                   "ii", (int64_t)NS_PER_MS, one->flaw.created_ms);
    *runs = count > 0 && one->object.kind == STORED_VOLUME;
    return status;
}

static const char *describe_flaw(const struct flawed_object *one, struct arena *arena)
{
    const struct backup_flaw *flaw = &one->flaw;
    const char *target = one->object.target;
    const char *what = flaw->missing_volumes > 0
                           ? arena_printf(arena, "has lost %lld of its volumes", (long long)flaw->missing_volumes)
                           : "is inconsistent, because data that was in use could not be copied at one instant";
    const char *rest = flaw->sound != NULL ? arena_printf(arena, "The last sound backup is %s", flaw->sound)
                                           : "There is no sound backup beside it.";
    return arena_printf(arena, "Its last backup %s%s %s. %s", str_empty(target) ? "on its member" : "in ", target, what,
                        rest);
}

static Advice *advise_backup(const struct flawed_object *one, const struct condition *condition,
                             const struct backup_owner *owner, struct arena *arena)
{
    const struct volume *volume = owner->volume;
    struct advised_action create = {ACTION_BACKUP_CREATE, .backup_target = one->object.target,
                                    .project = condition->project};
    if (volume != NULL) {
        create.pool = volume->pool;
        create.volume = volume->name;
        create.member = daemon_clustered(the_daemon) && !volume->remote ? volume->member_name : NULL;
    } else {
        create.instance = condition->name;
    }
    const Advice *again = str_empty(one->object.target) ? PLAIN_ADVICE("wait for the next backup")
                                                        : advise(arena, "run %p", advise_action(&create, arena));
    if (one->flaw.missing_volumes > 0) {
        return advise(arena, "Find out what has removed files from the target, and %p.", again);
    }
    return advise(arena, "For a consistent one, %p. To accept inconsistent backups, set backups.freeze=false.", again);
}

static int add_flawed(struct sql *sql, struct flaw_check *check, const struct flawed_object *one, struct error *err)
{
    struct arena *arena = check->arena;
    struct backup_owner owner;
    bool consents = false, set_runs = false;
    if (watch_load_owner(sql, &one->object, arena, &owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((owner.volume == NULL && owner.instance == NULL) || volume_has_directory(owner.volume)) {
        return STATUS_OK;
    }
    if (backup_accepts_inconsistent(sql, &owner, arena, &consents, err) != STATUS_OK ||
        find_running_set(sql, one, &set_runs, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (set_runs || (consents && one->flaw.missing_volumes == 0) ||
        inventory_has_later_sound(&one->object, one->flaw.created_ms)) {
        return STATUS_OK;
    }
    struct condition condition = watch_condition_of(WARNING_BACKUP_FLAWED, &owner, one->object.target, arena);
    condition.cause = describe_flaw(one, arena);
    condition.advice = advise_backup(one, &condition, &owner, arena);
    check->found = arena_grow(arena, check->found, check->count, sizeof condition);
    check->found[check->count++] = condition;
    return STATUS_OK;
}

static int read_flawed(struct sql *sql, void *ud, struct error *err)
{
    struct flaw_check *check = ud;
    struct row_finding *rows = NULL;
    size_t count = 0;
    if (retention_find_in_rows(sql, check->arena, &rows, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        const struct flawed_object one = {{"", rows[i].kind, rows[i].id}, rows[i].flaw};
        if (one.flaw.created_ms != 0 && add_flawed(sql, check, &one, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < check->stored_count; i++) {
        if (add_flawed(sql, check, &check->stored[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int watch_check_flaws(struct arena *arena, struct error *err)
{
    struct flaw_check check = {.arena = arena};
    check.stored_count = inventory_list_flawed(arena, &check.stored);
    if (daemon_read(the_daemon, DB_LOCAL, read_flawed, &check, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (daemon_leads(the_daemon)) {
        watch_publish(WARNING_BACKUP_FLAWED, check.found, check.count);
    }
    return STATUS_OK;
}
