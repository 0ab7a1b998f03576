/* Birth and death of operations: the row with its reservations in one transaction, taking over as a new leader, forgetting after the keep time.
 *
 * A request creates at most one operation: the insert has the request's key (request_key.h) and gives the uuid as its result, also when it is repeated at
 * another leader. The timer thread starts delayed runs, ends waiters whose time is over and forgets finished operations. */
#include "operations_private.h"
#include "server/core/base/change.h"
#include "server/core/base/project.h"

#include "server/core/base/rehearsal.h"
#include "server/core/base/request_key.h"
#include "server/core/events/events.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* ---- creating ---- */

struct create {
    const struct op_spec *spec;
    struct op *op;
    char *requestor;
    const char *key; /* see op__request_key() */
    bool inserted; /* by a transaction that need not have been committed */
};

/* Pending, where `prepare` has put it. */
static void tell_created(const struct create *in)
{
    struct arena arena;
    struct op created = *in->op;
    if (op__is_quiet(&created, OP_PENDING)) {
        return;
    }
    created.member = in->spec->member != 0 ? in->spec->member : created.member;
    arena_init(&arena);
    events_operation(op__render_locked(&created, &arena), created.project);
    arena_clear(&arena);
}

#define INSERT_OPERATION \
    "INSERT INTO operations (uuid, node_id, project_id, type, class, status, created_at, updated_at, resources, metadata, may_cancel, requestor, request, request_key)" \
    " VALUES (?1, ?2, (SELECT id FROM projects WHERE name = ?3), ?4, ?5, ?6, ?7, ?7, ?8, ?9, ?10, ?11, ?12, ?13)"

static int insert_values(struct sql *sql, const struct create *in, const char *project, struct error *err)
{
    const struct op *op = in->op;
    const struct op_spec *spec = in->spec;
    return sql_exec(sql, err, INSERT_OPERATION, "sisiiiissisbs",
        op->uuid, (int64_t)op->member, project, (int64_t)op->kind->type, (int64_t)op->kind->class, (int64_t)OP_RUNNING, op->created_ns,
        spec->resources_json != NULL ? spec->resources_json : "", spec->metadata_json != NULL ? spec->metadata_json : "", (int64_t)op->kind->may_cancel, in->requestor,
        op->request != NULL ? op->request : (const uint8_t *)"", op->request_len, in->key);
}

static int insert_prepared(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct create *in = ud;
    const struct op *op = in->op;
    int64_t project = 0;
    const char *name = str_empty(op->project) ? NULL : op->project;
    if (name != NULL && project_id(sql, name, &project, err) != STATUS_OK) {
        return err->code;
    }
    const struct op_spec *spec = in->spec;
    int status = insert_values(sql, in, name, err);
    const char *resources = spec->resources_json, *metadata = spec->metadata_json;
    if (status == STATUS_OK && spec->prepare != NULL) {
        status = spec->prepare(sql, spec->ud, op->uuid, err);
    }
    if (status == STATUS_OK && spec->resources_json != resources) { /* `prepare` has chosen a name */
        json_decref(op->resources);
        in->op->resources = json_loads(spec->resources_json, 0, NULL);
        status = sql_exec(sql, err, "UPDATE operations SET resources = ?2 WHERE uuid = ?1", "ss", op->uuid, spec->resources_json);
    }
    if (status == STATUS_OK && spec->metadata_json != metadata) { /* `prepare` has added notes */
        json_decref(op->metadata);
        in->op->metadata = json_loads(spec->metadata_json, 0, NULL);
        status = sql_exec(sql, err, "UPDATE operations SET metadata = ?2 WHERE uuid = ?1", "ss", op->uuid, spec->metadata_json);
    }
    if (status == STATUS_OK) {
        buf_puts(result, op->uuid);
        tell_created(in);
        in->inserted = true;
    }
    return status;
}

static int insert_row(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct create *in = ud;
    const int status = op__find_by_request(sql, in->key, result, err);
    if (status != STATUS_OK || result->len > 0) {
        return status;
    }
    return review_write(sql, &(struct reviewed_write){.review = op__review(in->op), .fn = insert_prepared, .ud = in}, result, err);
}

static json_t *load_object(const char *text)
{
    json_t *object = !str_empty(text) ? json_loads(text, 0, NULL) : NULL;
    if (object != NULL && !json_is_object(object)) {
        json_decref(object);
        object = NULL;
    }
    return object;
}

static struct op *make(struct rpc_call *call, const struct op_spec *spec)
{
    char uuid[37];
    uuid_new(uuid);
    struct op *op = op__new(uuid, spec->kind, spec->project);
    op->member = spec->member != 0 ? spec->member : daemon_id(ops.daemon);
    op->created_ns = op->updated_ns = time_unix_ns();
    op->resources = load_object(spec->resources_json);
    op->metadata = load_object(spec->metadata_json);
    op->asked_afar = rpc_call_forwarded(call) > 0;
    op__requestor_set(op, rpc_caller(call));
    op->client_request = rpc_call_method(call)->input;
    if (spec->request != NULL) {
        op->request_len = protobuf_c_message_get_packed_size(spec->request);
        op->request = xmalloc(op->request_len + 1);
        protobuf_c_message_pack(spec->request, op->request);
    }
    return op;
}

/* Lists and starts a new operation, answers with its state. Takes the reference. */
static void launch(struct rpc_call *call, struct op *op, Covey__V1__Operation **out)
{
    bool token = op->kind->class == OP_TOKEN;
    if (op->local) {
        op__emit(op); /* Pending; else its row said so */
    }
    pthread_mutex_lock(&ops.lock);
    if (token) {
        op->status = OP_RUNNING;
    } else if (!op->running && !op->stale && !op_final(op)) {
        op__start_locked(op);
        op->status = OP_RUNNING; /* the answer shows it so, unless all workers are busy */
        if (op->waits_for_client || (ops.threads >= OPERATION_RUNNING_MAX && ops.idle == 0)) {
            op->status = OP_PENDING;
        }
    }
    *out = op__render_locked(op, rpc_arena(call));
    pthread_mutex_unlock(&ops.lock);
    if (token) {
        op__emit(op);
    }
    op__unref(op);
}

/* The operation that an earlier try of the same request created. */
static int replay(struct rpc_call *call, const char *uuid, Covey__V1__Operation **out, struct error *err)
{
    int64_t until = time_mono_ms() + OPERATION_REPLAY_WAIT_MS;
    bool timeout = false;
    struct op *op = NULL;
    pthread_mutex_lock(&ops.lock);
    int status = op__ready_locked(err);
    if (status == STATUS_OK && op__find_locked(uuid) == NULL) {
        pthread_mutex_unlock(&ops.lock);
        status = op__history_find(call, uuid, out, err);
        if (status != STATUS_NOT_FOUND) {
            return status;
        }
        *err = (struct error)ERROR_INIT;
        pthread_mutex_lock(&ops.lock);
        status = op__ready_locked(err);
    }
    while (status == STATUS_OK && (op = op__find_locked(uuid)) == NULL && !timeout) {
        op__wait_locked(&ops.changed, until, &timeout);
    }
    if (op != NULL) {
        status = op__replay_locked(op, call, out, err);
    } else if (status == STATUS_OK) {
        status = op__not_found(err);
    }
    pthread_mutex_unlock(&ops.lock);
    return status;
}

static size_t sessions_locked(void)
{
    size_t count = 0;
    for (const struct op *op = ops.table; op != NULL; op = op->hh.next) {
        count += op->kind != NULL && op->kind->session && !op_final(op);
    }
    return count;
}

static int check_room(const struct rpc_call *call, const struct op_spec *spec, struct error *err)
{
    pthread_mutex_lock(&ops.lock);
    int status = op__ready_locked(err);
    if (status == STATUS_OK) {
        status = op__check_client_limits_locked(rpc_caller(call), spec->kind, err);
    }
    if (status == STATUS_OK && HASH_COUNT(ops.table) + ops.unchecked_count >= OPERATION_LIVE_MAX) {
        status = error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED, "more than %d operations", OPERATION_LIVE_MAX);
    }
    if (status == STATUS_OK && spec->kind->session && sessions_locked() >= OPERATION_SESSIONS_MAX) {
        status = error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED, "more than %d commands and stops without a time limit are in progress", OPERATION_SESSIONS_MAX);
    }
    pthread_mutex_unlock(&ops.lock);
    return status;
}

/* After the commit. `uuid` is `op`'s, unless an earlier try of the request created another. Takes the reference. */
static int begin(struct rpc_call *call, const struct op_spec *spec, struct op *op, const char *uuid, Covey__V1__Operation **out, struct error *err)
{
    if (spec->member != 0) {
        op->member = spec->member; /* prepare may have chosen it */
    }
    if (strcmp(uuid, op->uuid) != 0) {
        op__unref(op);
        return replay(call, uuid, out, err);
    }
    pthread_mutex_lock(&ops.lock);
    bool leading = ops.leading;
    struct op *loaded = op__find_locked(op->uuid); /* leadership went and came in between */
    if (leading && loaded == NULL) {
        op__list_locked(op);
    }
    ops.missed += !leading;
    pthread_mutex_unlock(&ops.lock);
    if (!leading || loaded != NULL) {
        op__unref(op);
        return leading ? replay(call, uuid, out, err) : error_not_leader(err, daemon_leader_id(ops.daemon));
    }
    launch(call, op, out);
    return STATUS_OK;
}

/* After a failed write. One that has timed out may still be committed. Takes the reference. */
static void abandon_creation(const struct create *in, struct op *op)
{
    pthread_mutex_lock(&ops.lock);
    if (in->inserted) {
        op->member = in->spec->member != 0 ? in->spec->member : op->member;
        op__check_later_locked(op);
    }
    op__unref_locked(op);
    pthread_mutex_unlock(&ops.lock);
}

static int rehearse_preparation(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct op_spec *spec = ud;
    char uuid[37];
    uuid_new(uuid);
    return spec->prepare != NULL ? spec->prepare(sql, spec->ud, uuid, err) : STATUS_OK;
}

/* The response has only the location. */
static int rehearse_creation(struct rpc_call *call, const struct op_spec *spec, Covey__V1__Operation **out, struct error *err)
{
    const int status = rehearsal_write(rehearse_preparation, (void *)(uintptr_t)spec, false, NULL, err);
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, spec->member);
    *out = arena_alloc(rpc_arena(call), sizeof **out);
    covey__v1__operation__init(*out);
    (*out)->location = arena_strdup(rpc_arena(call), member != NULL ? member->name : "");
    view_unref(view);
    return status;
}

int op_create(struct rpc_call *call, const struct op_spec *spec, Covey__V1__Operation **out, struct error *err)
{
    *out = NULL;
    if (rehearsal_active()) {
        return rehearse_creation(call, spec, out, err);
    }
    if (check_room(call, spec, err) != STATUS_OK) {
        return err->code;
    }
    struct op *op = make(call, spec);
    struct create create = {.spec = spec, .op = op, .requestor = op__requestor_text(op), .key = op__request_key(call, spec->kind)};
    struct buf uuid = {0};
    int status = daemon_write_call(call, OPERATION_STEP, insert_row, &create, &uuid, NULL, err);
    free(create.requestor);
    if (status == STATUS_OK) {
        status = begin(call, spec, op, uuid.data != NULL ? uuid.data : "", out, err);
    } else {
        abandon_creation(&create, op);
    }
    buf_free(&uuid);
    return status;
}

struct start {
    struct create create; /* first: what insert_row() is given */
    struct op *op;
    op_answer_fn answer;
};

static void not_started(void *work)
{
    const struct start *in = work;
    abandon_creation(&in->create, in->op);
}

static int started(struct rpc_call *call, void *work, const struct db_written *written, ProtobufCMessage **response, struct error *err)
{
    const struct start *in = work;
    Covey__V1__Operation *operation = NULL;
    int status = begin(call, in->create.spec, in->op, written->result->data, &operation, err);
    return status == STATUS_OK ? in->answer(call, operation, response) : status;
}

int op_start(struct rpc_call *call, const struct op_spec *spec, op_answer_fn answer, struct error *err)
{
    static const struct change_kind creation = {.step = OPERATION_STEP, .write = insert_row, .then = started, .then_blocks = true, .refused = not_started};
    struct arena *arena = rpc_arena(call);
    if (check_room(call, spec, err) != STATUS_OK) {
        return err->code;
    }
    struct op *op = make(call, spec);
    char *requestor = op__requestor_text(op);
    const struct start in = {
        .create = {.spec = arena_memdup(arena, spec, sizeof *spec), .op = op, .requestor = arena_strdup(arena, requestor), .key = op__request_key(call, spec->kind)},
        .op = op, .answer = answer};
    free(requestor);
    return change_start(call, &creation, &in, sizeof in, err);
}

/* Runs only when the database does not remember the request, whose key is `ud`. */
static int not_seen(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const int status = op__find_by_request(sql, ud, result, err);
    return status == STATUS_OK && result->len == 0 ? STATUS_NOT_FOUND : status;
}

int op_create_checked(struct rpc_call *call, const struct op_spec *spec, int checks, Covey__V1__Operation **out, struct error *err)
{
    if (checks != STATUS_OK) {
        struct error lookup = ERROR_INIT;
        const char *key = op__request_key(call, spec->kind);
        const int status = daemon_write_call(call, OPERATION_STEP, not_seen, (void *)key, NULL, NULL, &lookup);
        if (status == STATUS_NOT_FOUND || (status != STATUS_OK && err->not_leader)) {
            return checks;
        }
        if (status != STATUS_OK) { /* an earlier attempt may have been accepted, so the request must not be refused */
            *err = lookup;
            return status;
        }
    }
    return op_create(call, spec, out, err);
}

int op_create_local(struct rpc_call *call, const struct op_spec *spec, Covey__V1__Operation **out, struct error *err)
{
    *out = NULL;
    struct op *op = make(call, spec), *first = NULL;
    op->local = true;
    request_scoped_id(call, op->request_id);
    int status = STATUS_OK;
    pthread_mutex_lock(&ops.lock);
    for (struct op *other = ops.table; other != NULL && first == NULL; other = other->hh.next) {
        first = other->local && strcmp(other->request_id, op->request_id) == 0 ? other : NULL;
    }
    bool full = first == NULL && HASH_COUNT(ops.table) >= OPERATION_LIVE_MAX;
    if (first != NULL) {
        status = op__replay_locked(first, call, out, err);
    } else if (!full) {
        op__list_locked(op);
    }
    pthread_mutex_unlock(&ops.lock);
    if (first != NULL || full) {
        op__unref(op);
        return full ? error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED, "more than %d operations", OPERATION_LIVE_MAX) : status;
    }
    if (spec->prepare != NULL) {
        log_warn("operation.local", "operation=%s error=\"a local operation has no transaction\"", op->uuid);
    }
    launch(call, op, out);
    return STATUS_OK;
}

bool op_is_local(const char *uuid)
{
    pthread_mutex_lock(&ops.lock);
    const struct op *op = op__find_locked(uuid);
    bool local = op != NULL && op->local;
    pthread_mutex_unlock(&ops.lock);
    return local;
}

/* ---- tokens ---- */

struct load {
    const char *uuid; /* of the only one; NULL = all */
    struct op **list;
    size_t count, capacity;
};

static int read_rows(struct sql *sql, void *ud, struct error *err)
{
    struct load *load = ud;
    struct sql_stmt *s = sql_query(sql,
        "SELECT uuid, coalesce(node_id, 0), coalesce(projects.name, ''), type, status, created_at, updated_at, resources, metadata, err, err_code, requestor, request,"
        " may_cancel FROM operations LEFT JOIN projects ON projects.id = project_id WHERE ?1 IS NULL OR uuid = ?1 ORDER BY operations.id", "s", load->uuid);
    while (sql_next(s)) {
        struct op *op = op__new(sql_text(s, 0), op__kind((int)sql_int(s, 3)), sql_text(s, 2));
        op->member = (uint64_t)sql_int(s, 1);
        op->status = (enum op_status)sql_int(s, 4);
        op->cancelled = sql_int(s, 13) == OPERATION_STORED_CANCELLED && !op_final(op);
        op->status = op->cancelled ? OP_CANCELLING : op->status;
        op->created_ns = sql_int(s, 5);
        op->updated_ns = sql_int(s, 6);
        op->resources = load_object(sql_text(s, 7));
        op->metadata = load_object(sql_text(s, 8));
        op->err = xstrdup(sql_text(s, 9));
        op->err_code = (int)sql_int(s, 10);
        op__requestor_load(op, sql_text(s, 11));
        op__history_load_error(sql, op);
        size_t len = 0;
        const void *blob = sql_blob(s, 12, &len);
        if (blob != NULL && !sql_null(s, 12)) {
            op->request = xmalloc(len + 1);
            memcpy(op->request, blob, len);
            op->request_len = len;
        }
        if (load->count == load->capacity) {
            load->capacity = load->capacity != 0 ? 2 * load->capacity : 64;
            load->list = xrealloc(load->list, load->capacity * sizeof *load->list);
        }
        load->list[load->count++] = op;
    }
    return sql_done(s, err);
}

/* The caller of the write ends the token after the commit, unless the write times out. */
static void expect_token_end(const char *uuid, enum op_status how)
{
    pthread_mutex_lock(&ops.lock);
    struct op *op = op__find_locked(uuid);
    if (op != NULL) {
        op->token_end = how;
        op__check_later_locked(op);
    }
    pthread_mutex_unlock(&ops.lock);
}

int op_token_end(struct sql *sql, const char *uuid, enum op_status how, struct error *err)
{
    struct load load = {.uuid = uuid};
    struct arena arena;
    int status = read_rows(sql, &load, err);
    if (status != STATUS_OK || load.count == 0) { /* no row: it has ended already */
        return status;
    }
    struct op *op = load.list[0];
    arena_init(&arena);
    op->status = how;
    op->updated_ns = time_unix_ns();
    events_operation(op__render_locked(op, &arena), op->project);
    arena_clear(&arena);
    op__unref(op);
    free(load.list);
    expect_token_end(uuid, how);
    return sql_exec(sql, err, "DELETE FROM operations WHERE uuid = ?1", "s", uuid);
}

void op_token_ended(const char *uuid, enum op_status status)
{
    struct waiter *waiters = NULL;
    pthread_mutex_lock(&ops.lock);
    struct op *op = op__find_locked(uuid);
    ops.missed += !ops.leading;
    if (op != NULL && !op_final(op)) {
        op__ref_locked(op);
        waiters = op__end_locked(op, status, "", 0);
    } else {
        op = NULL;
    }
    pthread_mutex_unlock(&ops.lock);
    if (op != NULL) {
        op__answer(waiters, op, NULL);
        op__unref(op);
    }
}

void operations_member_left(uint64_t member)
{
    uint64_t self = daemon_id(ops.daemon);
    pthread_mutex_lock(&ops.lock);
    for (struct op *op = ops.table; op != NULL; op = op->hh.next) {
        if (op->member == member && op->kind != NULL && op->kind->class == OP_TOKEN) {
            op->member = self;
        }
    }
    pthread_mutex_unlock(&ops.lock);
}

/* ---- leadership ---- */

static bool is_running_stale_locked(const char *uuid)
{
    for (const struct op *op = ops.stale; op != NULL; op = op->stale_next) {
        if (strcmp(op->uuid, uuid) == 0) {
            return true;
        }
    }
    return false;
}

static void take_up_locked(struct op *op)
{
    op__list_locked(op);
    op->taken_up = true;
    op->asked_afar = true; /* perhaps: its clients come from a former leader */
    if (op_final(op)) {
        op->due_ms = time_mono_ms() + OPERATION_KEEP_MS;
        op__timer_wake_locked(op->due_ms);
    } else if (op->kind != NULL && op->kind->class == OP_TOKEN) {
        op->status = OP_RUNNING; /* ends when used, cancelled or expired */
    } else if (is_running_stale_locked(op->uuid)) {
        op->deferred = true; /* this member's own worker of an earlier term is still at it */
    } else {
        op__start_locked(op);
    }
}

static void take_up(void)
{
    struct load load = {0};
    struct error err = ERROR_INIT;
    pthread_mutex_lock(&ops.lock);
    const unsigned missed = ops.missed;
    pthread_mutex_unlock(&ops.lock);
    int status = daemon_read(ops.daemon, DB_LINEARIZABLE, read_rows, &load, NULL, &err);
    if (status != STATUS_OK) {
        log_warn("operations.load", "error=\"%s\"", err.text); /* leadership is lost again, or the timer tries once more */
    }
    pthread_mutex_lock(&ops.lock);
    bool use = status == STATUS_OK && ops.load_wanted && ops.missed == missed;
    for (size_t i = 0; i < load.count && use; i++) {
        take_up_locked(load.list[i]);
    }
    ops.leading = ops.leading || use;
    ops.load_wanted = ops.load_wanted && !use;
    op__timer_wake_locked(ops.load_wanted ? time_mono_ms() + OPERATION_RETRY_MS : INT64_MAX);
    pthread_cond_broadcast(&ops.changed);
    pthread_mutex_unlock(&ops.lock);
    for (size_t i = 0; i < load.count; i++) { /* whose begin or end was written was told with that */
        op__unref(load.list[i]);
    }
    free(load.list);
    log_info("operations.lead", "operations=%zu", load.count);
}

/* Everything but local operations is the next leader's now. */
static void let_go(void)
{
    struct error gone = ERROR_INIT;
    error_not_leader(&gone, daemon_leader_id(ops.daemon));
    struct op *left = NULL, *op, *next;
    pthread_mutex_lock(&ops.lock);
    ops.leading = false;
    HASH_ITER(hh, ops.table, op, next) {
        if (op->local) {
            continue;
        }
        op->stale = true;
        op->deferred = false;
        op__ref_locked(op);
        op__unlist_locked(op);
        if (op->running) {
            op->stale_next = ops.stale;
            ops.stale = op;
        }
        op->left_next = left;
        left = op;
    }
    pthread_cond_broadcast(&ops.changed);
    pthread_mutex_unlock(&ops.lock);
    for (op = left; op != NULL; op = next) {
        next = op->left_next;
        pthread_mutex_lock(&ops.lock);
        struct waiter *waiters = op->waiters;
        op->waiters = NULL;
        pthread_mutex_unlock(&ops.lock);
        op__answer(waiters, op, &gone); /* asked again at the new leader */
        op__unref(op);
    }
}

void operations_lead(bool leader)
{
    pthread_mutex_lock(&ops.lock);
    ops.missed++; /* the timer may be loading the records of an earlier term */
    ops.load_wanted = leader && !ops.leading;
    pthread_mutex_unlock(&ops.lock);
    if (leader) {
        take_up();
    } else {
        let_go();
    }
}

/* ---- the timer ---- */

void op__timer_wake_locked(int64_t due_ms)
{
    if (due_ms < ops.timer_due_ms) {
        ops.timer_due_ms = due_ms;
        pthread_cond_signal(&ops.timer);
    }
}

struct forget {
    char uuids[OPERATION_SWEEP_MAX][37];
    size_t count;
    int64_t retry_ms; /* after a failed write, which keeps the list */
};

static int delete_rows(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct forget *forget = ud;
    int status = STATUS_OK;
    for (size_t i = 0; i < forget->count && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, "DELETE FROM operations WHERE uuid = ?1", "s", forget->uuids[i]);
    }
    return status;
}

/* Forgets and starts what is due; the time of the next look. */
static int64_t look(int64_t now_ms)
{
    static struct forget forget; /* of the timer thread alone */
    int64_t next_ms = INT64_MAX;
    struct op *op, *next;
    pthread_mutex_lock(&ops.lock);
    HASH_ITER(hh, ops.table, op, next) {
        if (op->due_ms == 0) {
            continue;
        }
        if (op->due_ms > now_ms || (op_final(op) && forget.count == OPERATION_SWEEP_MAX)) {
            next_ms = op->due_ms < next_ms ? op->due_ms : next_ms;
        } else if (!op_final(op)) {
            if (!op->running) {
                op__start_locked(op);
            } else { /* its worker is just letting go, or there is no thread yet */
                op->due_ms = now_ms + OPERATION_RETRY_MS;
                next_ms = op->due_ms < next_ms ? op->due_ms : next_ms;
                op__respawn_locked();
            }
        } else {
            if (!op->local && !op->outcome_only) {
                memcpy(forget.uuids[forget.count++], op->uuid, sizeof op->uuid);
            }
            if (op->asked_afar && !op->in_history && !op->outcome_only && ops.outcome_count < OPERATION_OUTCOMES_MAX) {
                op->outcome_only = true;
                ops.outcome_count++;
                op->due_ms = now_ms + OPERATION_OUTCOME_MS;
                next_ms = op->due_ms < next_ms ? op->due_ms : next_ms;
            } else {
                op__unlist_locked(op);
            }
        }
    }
    bool load = ops.load_wanted;
    pthread_mutex_unlock(&ops.lock);
    if (forget.count > 0 && now_ms >= forget.retry_ms) {
        struct error err = ERROR_INIT;
        const bool failed = daemon_write(ops.daemon, NULL, delete_rows, &forget, NULL, NULL, NULL, &err) != STATUS_OK;
        if (failed) {
            log_info("operations.sweep", "error=\"%s\"", err.text);
        }
        if (failed && daemon_leads(ops.daemon)) { /* otherwise the next leader finds the rows and deletes them */
            forget.retry_ms = time_mono_ms() + OPERATION_KEEP_MS;
        } else {
            forget.count = 0;
        }
    }
    if (forget.count > 0 && forget.retry_ms < next_ms) {
        next_ms = forget.retry_ms;
    }
    if (load && daemon_leads(ops.daemon)) {
        take_up();
    }
    return next_ms;
}

static void *timer_main(void *ud)
{
    for (;;) {
        int64_t now = time_mono_ms();
        pthread_mutex_lock(&ops.lock);
        bool timeout = false;
        while (ops.timer_due_ms > now) {
            int64_t until = ops.timer_due_ms < now + 60000 ? ops.timer_due_ms : now + 60000;
            op__wait_locked(&ops.timer, until, &timeout);
            now = time_mono_ms();
        }
        ops.timer_due_ms = INT64_MAX;
        pthread_mutex_unlock(&ops.lock);
        int64_t next = look(now), waiters = op__waiters_due(now), connects = op__connects_due(now), rows = op__check_rows();
        int64_t requestors = op__requestors_check(now);
        next = requestors < next ? requestors : next;
        next = rows < next ? rows : next;
        next = waiters < next ? waiters : next;
        next = connects < next ? connects : next;
        int64_t earliest = time_mono_ms() + OPERATION_TIMER_PAUSE_MS;
        pthread_mutex_lock(&ops.lock);
        op__timer_wake_locked(next < earliest ? earliest : next);
        pthread_mutex_unlock(&ops.lock);
        struct timespec pause = {.tv_nsec = OPERATION_TIMER_PAUSE_MS * 1000000};
        nanosleep(&pause, NULL);
    }
    return NULL;
}

void operations_init(struct daemon *daemon)
{
    pthread_t thread;
    ops.daemon = daemon;
    ops.timer_due_ms = INT64_MAX;
    op__init_workers();
    op__bind();
    covey_assert(pthread_create(&thread, NULL, timer_main, NULL) == 0);
    pthread_detach(thread);
}
