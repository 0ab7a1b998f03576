/* Backups by backups.schedule, of which backups.keep are kept. On the sweep's thread. */
#include "backups.h"

#include <inttypes.h>

#define KEY "backups.schedule"

void backups_scheduled(void)
{
    static int64_t last; /* minute that was looked at */
    static struct snapshot_waits waits;
    struct snapshot_waits next = {0};
    struct arena arena;
    struct error err = ERROR_INIT;
    struct instances_due due = {.key = KEY, .waits = &waits};
    if (!snapshot_minutes_next(&last, &due.look_at) && waits.count == 0) {
        return;
    }
    arena_init(&arena);
    if (instances_due(&due, &arena, &err) != STATUS_OK) {
        log_warn("backups.schedule", "error=\"%s\"", err.text);
    }
    for (size_t i = 0; i < due.count; i++) {
        const struct instance *one = &due.list[i];
        Covey__V1__CreateInstanceBackupRequest request = COVEY__V1__CREATE_INSTANCE_BACKUP_REQUEST__INIT;
        struct error why = ERROR_INIT;
        request.instance = (char *)one->name;
        request.project = (char *)one->project;
        request.scheduled = true;
        const struct snapshot_occasion asked = {
            .service = "covey.v1.Backups",
            .method = "CreateInstanceBackup",
            .request = &request.base,
            .occasion = arena_printf(&arena, "backup %" PRId64 " %" PRId64, one->id, due.minutes[i]),
        };
        const int status = snapshot_ask(&asked, &arena, &why);
        snapshot_answered(&next, one->id, due.minutes[i], status);
        if (status != STATUS_OK && status != STATUS_FAILED_PRECONDITION) {
            log_warn("backups.schedule", "instance=%s project=%s error=\"%s\"", one->name, one->project, why.text);
        }
    }
    snapshot_round_ended(&waits, &next);
    arena_clear(&arena);
}

int backups_keep_newest(struct sql *sql, const struct instance *instance, struct arena *arena, struct error *err)
{
    const char *text = settings_get(&instance->expanded.config, "backups.keep");
    int64_t keep = BACKUPS_KEPT, *old = NULL;
    size_t count = 0;
    if (text != NULL && parse_i64(text, 1, BACKUPS_MAX, &keep) != 0) {
        keep = BACKUPS_KEPT;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT id FROM backups WHERE instance_id = ?1 AND scheduled = 1 AND operation = ''"
                                   " ORDER BY creation_date DESC, id DESC LIMIT -1 OFFSET ?2",
                                   "ii", instance->id, keep);
    while (sql_next(s)) {
        old = arena_grow(arena, old, count, sizeof *old);
        old[count++] = sql_int(s, 0);
    }
    int status = sql_done(s, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = backups_drop(sql, &(struct backup_filter){.id = old[i]}, err);
    }
    return status;
}
