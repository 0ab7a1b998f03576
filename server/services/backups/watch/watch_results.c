/* Records the results of backups to named targets. A failure is stored, and lasts until a backup of the same object
 * reaches the same target. */
#include "watch.h"

#include "server/services/backups/ages.h"
#include "server/services/backups/bucket.h"

const char *watch_failure_work(enum stored_kind kind)
{
    if (kind == STORED_DATABASE) {
        return "backups.database";
    }
    return kind == STORED_VOLUME ? "backups.volume" : "backups.instance";
}

static void store_result(const struct stored_object *object, const char *text)
{
    const struct lasting_failure failure = {
        .work = watch_failure_work(object->kind), .object = object->id, .part = object->target, .text = text};
    struct error err = ERROR_INIT;
    if (failure_store(&failure, &err) != STATUS_OK) {
        log_warn("backups.result", "error=\"%s\"", err.text); /* the next result is stored again */
    }
}

void backup_watch_success(const char *target, const struct stored_name *name)
{
    const struct stored_object object = {target, name->kind, name->id};
    store_result(&object, NULL);
    inventory_note_success(&object, name->created_ms);
}

void backup_watch_deletion(void)
{
    inventory_note_change();
}

struct place {
    const struct stored_object *object;
    struct arena *arena;
    const char *text; /* to be appended to the failure */
};

/* The leader lists the target and stores the configuration, and the object's member sends the data. Either may lack a
 * mount or a route. */
static int read_place(struct sql *sql, void *ud, struct error *err)
{
    struct place *place = ud;
    const enum stored_kind kind = place->object->kind;
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT leader.name, coalesce((SELECT name FROM nodes WHERE id IN (SELECT node_id FROM instances WHERE id = ?2"
        " UNION ALL SELECT node_id FROM storage_volumes WHERE id = ?3)), leader.name) FROM nodes leader"
        " WHERE leader.id = ?1 AND (SELECT count(*) FROM nodes) > 1",
        "iii", (int64_t)daemon_id(the_daemon), kind == STORED_INSTANCE ? place->object->id : 0,
        kind == STORED_VOLUME ? place->object->id : 0);
    if (sql_next(row)) {
        const char *leader = sql_text(row, 0), *member = sql_text(row, 1);
        place->text = str_eq(leader, member)
                          ? arena_printf(place->arena, " (on %s)", member)
                          : arena_printf(place->arena, " (on %s, with the leader %s)", member, leader);
    }
    return sql_done(row, err);
}

void backup_watch_failure(const char *target, enum stored_kind kind, int64_t id, const struct error *failure)
{
    if (failure->code == STATUS_UNKNOWN || failure->not_leader) {
        return; /* the operation runs again */
    }
    struct arena arena;
    struct error err = ERROR_INIT;
    const struct stored_object object = {target, kind, id};
    struct place place = {&object, &arena, ""};
    arena_init(&arena);
    if (daemon_read(the_daemon, DB_LOCAL, read_place, &place, NULL, &err) != STATUS_OK) {
        log_warn("backups.result", "error=\"%s\"", err.text); /* the failure matters more than its place */
    }
    const char *text = arena_printf(&arena, "%s%s", failure->text, place.text);
    store_result(&object, text);
    inventory_note_failure(&object, text);
    arena_clear(&arena);
}

void backup_watch_manual_failure(const char *target, enum stored_kind kind, int64_t id, const struct error *failure)
{
    if (failure->code != STATUS_CANCELLED && !str_empty(target) &&
        watch_covers(&(struct stored_object){target, kind, id})) {
        backup_watch_failure(target, kind, id, failure);
    }
}

int backup_last_failure(struct sql *sql, enum stored_kind kind, int64_t id, const char *target, struct arena *arena,
                        const char **out, struct error *err)
{
    struct lasting_failure *list = NULL;
    size_t count = 0;
    if (failures_load(sql, watch_failure_work(kind), arena, &list, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct lasting_failure *failure = failures_find(list, count, id, target);
    *out = failure != NULL ? failure->text : NULL;
    return STATUS_OK;
}
