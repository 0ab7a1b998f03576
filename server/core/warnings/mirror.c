/* Makes the warnings of one holder equal to the conditions that it has published. Runs on the leader. */
#include "publish.h"

#include "server/model/advice.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

enum {
    CHANGES_PER_WRITE = 500, /* keeps a log entry small when a large member fails */
    RESOLVED_KEPT_DAYS = 7,  /* older resolved rows are deleted with the holder's next change */
};

#define NS_PER_DAY (INT64_C(86400) * 1000000000)

struct row {
    const char *key, *cause, *culprit, *peers;
    const Advice *advice;
    int64_t id, kind, escalation;
    bool resolved, published;
};

struct change {
    int64_t id;                                      /* 0 inserts a row */
    const Covey__Internal__V1__Condition *condition; /* NULL resolves the row */
};

struct mirror {
    struct arena arena;
    enum warning_holder holder;
    const Covey__Internal__V1__PublishConditionsRequest *published;
    struct row *rows; /* sorted by key */
    size_t row_count;
    struct change changes[CHANGES_PER_WRITE];
    size_t change_count;
};

static const char *make_key(struct arena *arena, int64_t kind, int64_t member, const char *entity, const char *part)
{
    return arena_printf(arena, "%" PRId64 " %" PRId64 " %s\n%s", kind, member, entity, part);
}

static int by_key(const void *a, const void *b)
{
    return strcmp(((const struct row *)a)->key, ((const struct row *)b)->key);
}

static int load_rows(struct sql *sql, struct mirror *mirror, struct error *err)
{
    struct arena *arena = &mirror->arena;
    struct sql_stmt *s = sql_query(
        sql,
        "SELECT id, type_code, node_id, entity, part, last_message, advice, status, escalation, culprit, peers"
        " FROM warnings WHERE holder = ?1 AND (?1 = ?2 OR node_id = ?3)",
        "iii", (int64_t)mirror->holder, (int64_t)HOLDER_LEADER, (int64_t)mirror->published->member);
    mirror->row_count = 0;
    while (sql_next(s)) {
        mirror->rows = arena_grow(arena, mirror->rows, mirror->row_count, sizeof *mirror->rows);
        mirror->rows[mirror->row_count++] =
            (struct row){.id = sql_int(s, 0),
                         .kind = sql_int(s, 1),
                         .escalation = sql_int(s, 8),
                         .key = make_key(arena, sql_int(s, 1), sql_int(s, 2), sql_text(s, 3), sql_text(s, 4)),
                         .cause = arena_strdup(arena, sql_text(s, 5)),
                         .advice = warning_column_advice(s, 6, arena),
                         .peers = arena_strdup(arena, sql_text(s, 10)),
                         .culprit = arena_strdup(arena, sql_text(s, 9)),
                         .resolved = sql_int(s, 7) == WARNING_RESOLVED};
    }
    if (mirror->row_count > 0) {
        qsort(mirror->rows, mirror->row_count, sizeof *mirror->rows, by_key);
    }
    return sql_done(s, err);
}

/* Further changes are found again after the write. */
static void add_change(struct mirror *mirror, int64_t id, const Covey__Internal__V1__Condition *condition)
{
    if (mirror->change_count < CHANGES_PER_WRITE) {
        mirror->changes[mirror->change_count++] = (struct change){id, condition};
    }
}

static int compare_condition(struct sql *sql, struct mirror *mirror, const Covey__Internal__V1__Condition *one,
                             struct error *err)
{
    const struct row wanted = {.key =
                                   make_key(&mirror->arena, one->kind, (int64_t)one->member, one->entity, one->part)};
    struct row *row =
        mirror->row_count > 0 ? bsearch(&wanted, mirror->rows, mirror->row_count, sizeof wanted, by_key) : NULL;
    int64_t members = 1;
    if (row != NULL) {
        if (!row->published && (row->resolved || !str_eq(row->cause, one->cause) ||
                                !advice_equal(row->advice, one->advice) || !str_eq(row->peers, one->peers) ||
                                row->escalation != one->escalation || !str_eq(row->culprit, one->culprit))) {
            add_change(mirror, row->id, one);
        }
        row->published = true;
        return STATUS_OK;
    }
    if (one->member != 0 && sql_get_int(sql, &members, err, "SELECT count(*) FROM nodes WHERE id = ?1", "i",
                                        (int64_t)one->member) != STATUS_OK) {
        return (int)err->code;
    }
    if (members > 0) { /* otherwise the member has just been removed */
        add_change(mirror, 0, one);
    }
    return STATUS_OK;
}

static int find_changes(struct sql *sql, void *ud, struct error *err)
{
    struct mirror *mirror = ud;
    mirror->change_count = 0;
    if (load_rows(sql, mirror, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < mirror->published->n_conditions; i++) {
        if (compare_condition(sql, mirror, mirror->published->conditions[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < mirror->row_count; i++) {
        const struct row *row = &mirror->rows[i];
        const uint64_t kinds =
            row->kind < 64 ? mirror->published->unchecked_kinds : mirror->published->unchecked_high_kinds;
        const bool unchecked = row->kind > 0 && row->kind < WARNING_KIND_END && ((kinds >> (row->kind % 64)) & 1) != 0;
        if (!row->published && !row->resolved && !unchecked) {
            add_change(mirror, row->id, NULL);
        }
    }
    return STATUS_OK;
}

/* An acknowledgement does not cover a worse stage. */
static int apply_change(struct sql *sql, struct mirror *mirror, const struct change *change, int64_t now_ns,
                        struct error *err)
{
    const Covey__Internal__V1__Condition *one = change->condition;
    char uuid[37];
    if (one == NULL) {
        return sql_exec(sql, err, "UPDATE warnings SET status = ?2, last_seen_date = ?3 WHERE id = ?1", "iii",
                        change->id, (int64_t)WARNING_RESOLVED, now_ns);
    }
    const ProtobufCBinaryData advice = advice_pack(one->advice, &mirror->arena);
    if (change->id != 0) {
        return sql_exec(sql, err,
                        "UPDATE warnings SET count = count + (status = ?5), last_seen_date = ?2, last_message = ?3,"
                        " advice = ?4, fix = '', culprit = ?7, peers = ?8, escalation = ?9,"
                        " status = CASE WHEN status = ?5 OR ?9 > escalation THEN ?6 ELSE status END WHERE id = ?1",
                        "iisbiissi", change->id, now_ns, one->cause, advice.data, advice.len, (int64_t)WARNING_RESOLVED,
                        (int64_t)WARNING_NEW, one->culprit, one->peers, (int64_t)one->escalation);
    }
    uuid_new(uuid);
    return sql_exec(sql, err,
                    "INSERT INTO warnings (uuid, node_id, project_id, type_code, entity_type, entity, part, holder,"
                    " first_seen_date, last_seen_date, last_message, advice, culprit, peers, escalation)"
                    " VALUES (?1, nullif(?2, 0), (SELECT id FROM projects WHERE name = ?3), ?4, ?5, ?6, ?7, ?8, ?9, ?9,"
                    " ?10, ?11, ?12, ?13, ?14)",
                    "sisisssiisbssi", uuid, (int64_t)one->member, one->project, one->kind,
                    str_empty(one->entity) ? "" : "url", one->entity, one->part, (int64_t)mirror->holder, now_ns,
                    one->cause, advice.data, advice.len, one->culprit, one->peers, (int64_t)one->escalation);
}

static int write_changes(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct mirror *mirror = ud;
    const int64_t now_ns = time_unix_ns();
    if (find_changes(sql, mirror, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < mirror->change_count; i++) {
        if (apply_change(sql, mirror, &mirror->changes[i], now_ns, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return sql_exec(sql, err, "DELETE FROM warnings WHERE holder = ?1 AND status = ?2 AND last_seen_date < ?3", "iii",
                    (int64_t)mirror->holder, (int64_t)WARNING_RESOLVED, now_ns - RESOLVED_KEPT_DAYS * NS_PER_DAY);
}

int conditions_mirror(enum warning_holder holder, const Covey__Internal__V1__PublishConditionsRequest *published,
                      struct error *err)
{
    struct mirror *mirror = xcalloc(1, sizeof *mirror);
    mirror->holder = holder;
    mirror->published = published;
    arena_init(&mirror->arena);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, find_changes, mirror, NULL, err);
    for (bool more = mirror->change_count > 0; status == STATUS_OK && more;
         more = mirror->change_count == CHANGES_PER_WRITE) {
        status = daemon_write(the_daemon, NULL, write_changes, mirror, NULL, NULL, NULL, err);
    }
    arena_clear(&mirror->arena);
    free(mirror);
    return status;
}

int conditions_receive(struct rpc_call *call, const Covey__Internal__V1__PublishConditionsRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    for (size_t i = 0; i < request->n_conditions; i++) {
        if (request->conditions[i]->member != request->member) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "conditions: a member publishes only its own conditions");
        }
    }
    return conditions_mirror(HOLDER_MEMBER, request, err);
}
