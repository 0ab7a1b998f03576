/* The tables of alerts. A message is queued in the transaction that records its conditions as told, and is deleted
 * after its delivery. A change of the leader can therefore repeat a message, but never loses one. */
#include "alerts.h"

#include "plan.h"
#include "server/cluster/members.h"
#include "server/core/base/keys.h"
#include "server/ha/incidents/scene.h"

#include "proto/core/time_units.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    SILENT_MS = 4000,         /* two reports are missing; a new leader knows that before it runs the job */
    FAILOVER_WAIT_S_MAX = 90, /* with a longer cluster.healing_threshold, the failovers get a message of their own */
    FAILOVER_S = 10,          /* from that threshold to the beginning of the failover */
};

struct stored {
    int64_t id; /* 0 if the destination has no row yet */
    struct alert_input input;
    struct alert_plan plan;
    Covey__V1__AlertMessage *message; /* to be queued, or NULL */
};

struct update {
    struct arena *arena;
    struct queue *queues;
    struct stored *stored; /* in the same order */
    size_t count;
    int64_t rows;              /* in alert_destinations */
    struct scene scene;        /* as scene_begin() has returned it */
    int64_t changes_ns;        /* see struct scene */
    struct alert_input shared; /* the fields that all destinations have in common */
    struct stored *written;    /* by write_plan() */
};

static bool has_queue(const struct queue *queue)
{
    return queue->destination.receiver->type != RECEIVER_HEARTBEAT;
}

/* ---- reading ---- */

static int compare_conditions(const void *a, const void *b)
{
    const struct alert_condition *first = a, *second = b;
    const int order = strcmp(first->identity.key, second->identity.key);
    return order != 0 ? order : second->identity.current - first->identity.current;
}

static int read_conditions(struct sql *sql, struct update *update, struct error *err)
{
    struct arena *arena = update->arena;
    struct scene scene = update->scene;
    struct warning_query query;
    if (scene_read(sql, &scene, &query, err) != STATUS_OK) {
        return (int)err->code;
    }
    incidents_make(&scene);
    incidents_recall(&scene);
    update->changes_ns = scene.changes_ns;
    for (size_t i = 0; i < scene.member_count; i++) {
        update->shared.awaits_member = update->shared.awaits_member || scene.members[i].failing_over;
    }
    struct alert_condition *list = arena_alloc(arena, (query.count + 1) * sizeof *list);
    for (size_t i = 0; i < query.count; i++) {
        const Covey__V1__Warning *warning = query.list[i];
        list[i] = alert_condition_of(&scene.conditions[i], query.identities[i], warning, arena);
    }
    qsort(list, query.count, sizeof *list, compare_conditions);
    size_t count = 0;
    for (size_t i = 0; i < query.count; i++) { /* a rename can give two rows the same key */
        if (condition_kind(list[i].identity.kind) != NULL &&
            (count == 0 || !str_eq(list[count - 1].identity.key, list[i].identity.key))) {
            list[count++] = list[i];
        }
    }
    update->shared.conditions = list;
    update->shared.condition_count = count;
    return STATUS_OK;
}

/* Such a member's backends fail before it counts as offline. */
static bool is_any_member_silent(void)
{
    const struct view *view = view_get();
    bool is_silent = false;
    for (size_t i = 0; i < view->message->n_members && !is_silent; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        int64_t seen_ns = 0;
        is_silent =
            member->online && member->state != MEMBER_PENDING && attach_silence_ms(member->id, &seen_ns) > SILENT_MS;
    }
    view_unref(view);
    return is_silent;
}

/* Whether an offline member has instances that may be about to fail over. */
static int read_failover(struct sql *sql, struct update *update, struct error *err)
{
    const int64_t failover_s = config_int("cluster.healing_threshold");
    int64_t members = 0;
    if (failover_s > 0 && failover_s <= FAILOVER_WAIT_S_MAX &&
        sql_get_int(sql, &members, err,
                    "SELECT count(*) FROM nodes n JOIN warnings w ON w.node_id = n.id AND w.type_code = ?1"
                    " WHERE NOT n.online AND abs(?2 - w.last_seen_date) / 1000000000 < ?3"
                    " AND EXISTS (SELECT 1 FROM instances WHERE node_id = n.id)",
                    "iii", (int64_t)WARNING_OFFLINE_MEMBER, update->shared.now_ns,
                    failover_s + FAILOVER_S) != STATUS_OK) {
        return (int)err->code;
    }
    update->shared.awaits_member = update->shared.awaits_member || members > 0;
    return STATUS_OK;
}

/* Returns NULL for an empty or a damaged column. */
static void *unpack_column(struct sql_stmt *row, int column, const ProtobufCMessageDescriptor *type,
                           struct arena *arena)
{
    size_t length = 0;
    const void *packed = sql_blob(row, column, &length);
    return length > 0 ? codec_unpack(type, packed, length, arena, ERROR_IGNORED) : NULL;
}

static int read_records(struct sql *sql, struct stored *stored, struct arena *arena, struct error *err)
{
    struct alert_record *records = NULL;
    size_t count = 0;
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT key, occurrence, repeats, ended_date, alert FROM alert_records WHERE destination_id = ?1 ORDER BY key",
        "i", stored->id);
    while (sql_next(row)) {
        records = arena_grow(arena, records, count, sizeof *records);
        records[count++] = (struct alert_record){
            arena_strdup(arena, sql_text(row, 0)), arena_strdup(arena, sql_text(row, 1)), sql_int(row, 2),
            sql_int(row, 3), unpack_column(row, 4, &covey__v1__alert__descriptor, arena)};
    }
    stored->input.records = records;
    stored->input.record_count = count;
    return sql_done(row, err);
}

static int read_destination(struct sql *sql, struct update *update, size_t index, struct error *err)
{
    struct queue *queue = &update->queues[index];
    struct stored *stored = &update->stored[index];
    *stored = (struct stored){.input = update->shared};
    stored->input.severity = queue->destination.receiver->severity;
    stored->input.waited_ms = queue->waited_ms;
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT d.id, created_date, queued_date, (SELECT count(*) FROM alert_queue WHERE destination_id = d.id), q.id,"
        " q.message FROM alert_destinations d LEFT JOIN alert_queue q"
        " ON q.id = (SELECT min(id) FROM alert_queue WHERE destination_id = d.id) WHERE name = ?1",
        "s", queue->destination.name);
    if (sql_next(row)) {
        stored->id = sql_int(row, 0);
        stored->input.created_ns = sql_int(row, 1);
        stored->input.queued_ns = sql_int(row, 2);
        stored->input.is_full = sql_int(row, 3) >= ALERT_QUEUE_MAX;
        queue->head_id = sql_int(row, 4);
        queue->head = unpack_column(row, 5, &covey__v1__alert_message__descriptor, update->arena);
    }
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (queue->head_id != 0 && queue->head == NULL) {
        return error_set(err, STATUS_DATA_LOSS, "Message %" PRId64 " in the table alert_queue is damaged",
                         queue->head_id);
    }
    if (queue->head != NULL && queue->head->n_alerts > 0 &&
        !alert_subject_holds(queue->head, &stored->input, update->arena)) {
        alert_message_date_subject(queue->head, update->arena);
    }
    return read_records(sql, stored, update->arena, err);
}

static int read_update(struct sql *sql, void *ud, struct error *err)
{
    struct update *update = ud;
    update->shared.now_ns = time_unix_ns();
    if (sql_get_int(sql, &update->rows, err, "SELECT count(*) FROM alert_destinations", "") != STATUS_OK ||
        (update->count > 0 &&
         (read_conditions(sql, update, err) != STATUS_OK || read_failover(sql, update, err) != STATUS_OK))) {
        return (int)err->code;
    }
    for (size_t i = 0; i < update->count; i++) {
        if (has_queue(&update->queues[i]) && read_destination(sql, update, i, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- writing ---- */

static bool destinations_differ(const struct update *update)
{
    int64_t wanted = 0, found = 0;
    for (size_t i = 0; i < update->count; i++) {
        wanted += has_queue(&update->queues[i]);
        found += update->stored[i].id != 0;
    }
    return wanted != found || found != update->rows;
}

static int write_destinations(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct update *update = ud;
    const char *names = "\n";
    for (size_t i = 0; i < update->count; i++) {
        const char *name = update->queues[i].destination.name;
        if (!has_queue(&update->queues[i])) {
            continue;
        }
        names = arena_printf(update->arena, "%s%s\n", names, name);
        if (sql_exec(sql, err,
                     "INSERT INTO alert_destinations (name, created_date) SELECT ?1, ?2"
                     " WHERE NOT EXISTS (SELECT 1 FROM alert_destinations WHERE name = ?1)",
                     "si", name, update->shared.now_ns) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return sql_exec(sql, err, "DELETE FROM alert_destinations WHERE instr(?1, char(10) || name || char(10)) = 0", "s",
                    names);
}

/* Returns the size. *out is NULL if the message is. */
static size_t pack(const void *message, uint8_t **out, struct arena *arena)
{
    *out = message != NULL ? arena_alloc(arena, protobuf_c_message_get_packed_size(message)) : NULL;
    return message != NULL ? protobuf_c_message_pack(message, *out) : 0;
}

static int write_change(struct sql *sql, int64_t id, const struct alert_change *change, struct arena *arena,
                        struct error *err)
{
    const struct alert_record *record = &change->record;
    uint8_t *packed = NULL;
    const size_t length = pack(record->open, &packed, arena);
    if (sql_exec(sql, err, "DELETE FROM alert_records WHERE destination_id = ?1 AND key = ?2", "is", id, record->key) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return change->deletes
               ? STATUS_OK
               : sql_exec(sql, err, "INSERT INTO alert_records VALUES (?1, ?2, ?3, ?4, ?5, nullif(?6, x''))", "issiib",
                          id, record->key, record->occurrence, record->repeats, record->ended_ns, packed, length);
}

static int write_plan(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct update *update = ud;
    const struct stored *stored = update->written;
    int64_t is_current = 0;
    if (sql_get_int(sql, &is_current, err, "SELECT count(*) FROM alert_destinations WHERE id = ?1 AND queued_date = ?2",
                    "ii", stored->id, stored->input.queued_ns) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_current == 0) { /* an earlier write was committed late */
        return STATUS_OK;
    }
    for (size_t i = 0; i < stored->plan.change_count; i++) {
        if (write_change(sql, stored->id, &stored->plan.changes[i], update->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (stored->message == NULL) {
        return STATUS_OK;
    }
    uint8_t *packed = NULL;
    const size_t length = pack(stored->message, &packed, update->arena);
    if (sql_exec(sql, err, "INSERT INTO alert_queue (destination_id, message) VALUES (?1, ?2)", "ib", stored->id,
                 packed, length) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "UPDATE alert_destinations SET queued_date = ?2 WHERE id = ?1", "ii", stored->id,
                    stored->input.now_ns);
}

int queues_update(struct queue *queues, size_t count, struct arena *arena, int64_t *next_ms, struct error *err)
{
    struct update update = {arena, queues, arena_alloc(arena, (count + 1) * sizeof *update.stored), count};
    update.shared.awaits_member = is_any_member_silent();
    update.scene = scene_begin(arena);
    *next_ms = INT64_MAX;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_update, &update, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (destinations_differ(&update)) {
        *next_ms = 0;
        return daemon_write(the_daemon, NULL, write_destinations, &update, NULL, NULL, NULL, err);
    }
    if (update.changes_ns != 0) {
        *next_ms = (update.changes_ns - update.shared.now_ns) / NS_PER_MS + 1;
    }
    for (size_t i = 0; i < count; i++) {
        struct stored *stored = update.written = &update.stored[i];
        if (!has_queue(&queues[i])) {
            continue;
        }
        stored->plan = alert_plan_make(&stored->input, arena);
        if (stored->plan.alert_count > 0) {
            stored->message = alert_message_here(stored->plan.alerts, stored->plan.alert_count, arena);
            alert_message_add_incidents(stored->message, stored->plan.incidents, stored->plan.incident_count, arena);
        }
        if (stored->plan.change_count > 0 &&
            daemon_write(the_daemon, NULL, write_plan, &update, NULL, NULL, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
        queues[i].has_news = stored->plan.has_news;
        *next_ms = stored->plan.next_ms < *next_ms ? stored->plan.next_ms : *next_ms;
    }
    return STATUS_OK;
}

static int write_removal(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM alert_queue WHERE id = ?1", "i", *(const int64_t *)ud);
}

int queue_remove(int64_t id, struct error *err)
{
    return daemon_write(the_daemon, NULL, write_removal, &id, NULL, NULL, NULL, err);
}

int queue_count(struct sql *sql, const char *receiver, int64_t *count, struct error *err)
{
    return sql_get_int(sql, count, err,
                       "SELECT count(*) FROM alert_queue q JOIN alert_destinations d"
                       " ON d.id = q.destination_id WHERE instr(d.name, ?1 || ' ') = 1",
                       "s", receiver);
}
