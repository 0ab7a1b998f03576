/* The executor: one thread on which all writes of the leader run, batch by batch (db_private.h tells who owns what).
 *
 * A batch takes up to DB_BATCH_REQUESTS_MAX waiting requests into one transaction, each in its own savepoint, and proposes
 * their rows as one entry; the loop commits (apply.c). A batch without any change (all refused or replayed) is rolled
 * back and answered as a read: after a majority confirmed the leader. It also proposes missing schema steps and empties a
 * WAL that readers kept from being reused. */
#include "db_private.h"
#include "row_watch.h"

#include <errno.h>
#include <string.h>
#include <utlist.h>

/* ---- proposals; lock held ---- */
struct proposal *proposal_create(enum entry_kind kind, int refs)
{
    struct proposal *proposal = xcalloc(1, sizeof *proposal);
    proposal->kind = kind;
    proposal->refs = refs;
    return proposal;
}

void proposal_release(struct proposal *proposal)
{
    if (--proposal->refs == 0) {
        free(proposal);
    }
}

static void turn_set(struct db *db, enum turn turn)
{
    db->turn = turn;
    pthread_cond_broadcast(&db->turned);
}

/* ---- what a request may do ---- */
int executor_authorize(void *ud, int action, const char *a, const char *b, const char *c, const char *d)
{
    static const char *const pragmas[] = {"table_info", "table_xinfo", "table_list", "index_list", "index_info", "index_xinfo",
                                          "foreign_key_list", "foreign_key_check", "data_version", NULL};
    const struct db *db = ud;
    if (!db->in_request)
        return SQLITE_OK;
    if (action == SQLITE_UPDATE && strcmp(a, "sqlite_master") == 0) /* SQLite asks when it declares a virtual table, and refuses a real update itself */
        return SQLITE_OK;
    switch (action) {
    case SQLITE_SELECT: case SQLITE_READ: case SQLITE_FUNCTION: case SQLITE_RECURSIVE:
        return SQLITE_OK;
    case SQLITE_INSERT: case SQLITE_UPDATE: case SQLITE_DELETE: /* our own books are written by entries alone */
        return strncmp(a, "sqlite_", 7) == 0 || strcmp(a, "applied") == 0 || strcmp(a, "schema") == 0 || strcmp(a, "request_batches") == 0 || strcmp(a, DB_TOLD_TABLE) == 0 ? SQLITE_DENY : SQLITE_OK;
    case SQLITE_PRAGMA:
        for (size_t i = 0; pragmas[i]; i++)
            if (strcmp(a, pragmas[i]) == 0)
                return SQLITE_OK;
        return SQLITE_DENY;
    default: /* transactions, savepoints, DDL, ATTACH, ANALYZE, …: cannot be captured */
        return SQLITE_DENY;
    }
}

/* ---- what a write says of itself ---- */
static _Thread_local struct running {
    struct db *db;
    struct request *request;
} running; /* its fn, on this thread */

bool db_writes(void)
{
    return running.db != NULL;
}

/* The executor has the turn, so the loop does not use this connection. */
struct sql *db_committed_state(void)
{
    covey_assert(running.db);
    return running.db->replay;
}

void db_tell(const void *data, size_t len)
{
    covey_assert(running.db);
    capture_tell(&running.db->capture, data, len);
}

void db_then(void (*then)(void *ud), void *ud)
{
    covey_assert(running.request && !running.request->then);
    running.request->then = then;
    running.request->then_ud = ud;
}

/* fn and everything that can refuse its work afterwards. */
static int request_execute(struct db *db, struct request *request, struct capture_mark mark, struct error *err)
{
    bool found = false;
    int status = STATUS_OK;
    if (request->key[0]) {
        status = request_ids_find(&db->ids, request->key, &request->result, &found, err);
        if (status != STATUS_OK || found) {
            request->replayed = found;
            return status;
        }
    }
    db->capture.doomed[0] = '\0';
    db->in_request = true;
    running = (struct running){db, request};
    status = request->fn(db->exec, request->fn_ud, &request->result, err);
    running = (struct running){0};
    db->in_request = false;
    if (sql__reset(db->exec))
        log_warn("db.write", "a request left statements open");
    if (sqlite3_get_autocommit(sql_handle(db->exec)))
        return status;
    int pending = 0, high = 0;
    sqlite3_db_status(sql_handle(db->exec), SQLITE_DBSTATUS_DEFERRED_FKS, &pending, &high, 0);
    if (status == STATUS_OK && db->capture.doomed[0])
        status = error_set(err, STATUS_INTERNAL, "The write cannot be replicated: %s", db->capture.doomed);
    if (status == STATUS_OK && pending)
        status = error_set(err, STATUS_FAILED_PRECONDITION, "FOREIGN KEY constraint failed");
    if (status == STATUS_OK && request->key[0] && request->result.len > DB_REQUEST_RESULT_BYTES_MAX)
        status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "The result of a write has %zu bytes, more than the limit of %d",
                           request->result.len, DB_REQUEST_RESULT_BYTES_MAX);
    size_t bytes = db->capture.ops.len - mark.len + db->capture.told_data.len - mark.told_len;
    if (status == STATUS_OK && bytes > DB_REQUEST_BYTES_MAX)
        status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "The write changes %zu bytes of rows, more than the limit of %d", bytes, DB_REQUEST_BYTES_MAX);
    if (status == STATUS_OK && request->key[0])
        status = request_ids_add(&db->ids, request->key, &request->result, err);
    return status;
}

/* Runs one request; false when SQLite gave up the whole transaction (disk full, I/O error): then nothing was done. */
static bool request_run(struct db *db, struct request *request)
{
    struct error err = ERROR_INIT;
    struct capture_mark mark = capture_mark(&db->capture);
    db__must(sql__control(db->exec, SQL_SAVEPOINT, &err), &err);
    db->capture.on = true;
    request->status = request_execute(db, request, mark, &request->error);
    db->capture.on = false;
    if (sqlite3_get_autocommit(sql_handle(db->exec))) {
        if (request->status == STATUS_OK)
            core_panic(__FILE__, __LINE__, "database: a write ended the transaction of its batch");
        return false;
    }
    if (request->status != STATUS_OK) {
        if (request->error.code == STATUS_OK) /* fn gave no text */
            error_set(&request->error, (enum status)request->status, "%s", status_name((enum status)request->status));
        db__must(sql__control(db->exec, SQL_ROLLBACK_TO, &err), &err);
        capture_cut(&db->capture, mark);
        buf_free(&request->result);
    }
    db__must(sql__control(db->exec, SQL_RELEASE, &err), &err);
    request->changed = db->capture.count > mark.count || db->capture.told > mark.told || (request->status == STATUS_OK && request->key[0] && !request->replayed);
    return true;
}

/* Runs `work` for the executor itself, captured like a request; false, with the error, when it failed and left nothing. */
static bool own_work(struct db *db, int (*work)(struct db *db, struct error *err), struct error *err)
{
    struct error ignored = ERROR_INIT;
    struct capture_mark mark = capture_mark(&db->capture);
    db__must(sql__control(db->exec, SQL_SAVEPOINT, &ignored), &ignored);
    db->capture.doomed[0] = '\0';
    db->capture.on = true;
    int status = work(db, err);
    db->capture.on = false;
    if (sqlite3_get_autocommit(sql_handle(db->exec))) { /* disk full, I/O error: the whole transaction is gone */
        covey_assert(status != STATUS_OK);
        return false;
    }
    if (status == STATUS_OK && db->capture.doomed[0])
        status = error_set(err, STATUS_INTERNAL, "%s", db->capture.doomed);
    if (status != STATUS_OK) {
        db__must(sql__control(db->exec, SQL_ROLLBACK_TO, &ignored), &ignored);
        capture_cut(&db->capture, mark);
    }
    db__must(sql__control(db->exec, SQL_RELEASE, &ignored), &ignored);
    return status == STATUS_OK;
}

static int ids_now(struct db *db, int64_t *now, struct error *err)
{
    pthread_mutex_lock(&db->lock);
    uint64_t term = db->term;
    pthread_mutex_unlock(&db->lock);
    return request_ids_now(&db->ids, term, now, err);
}

static int ids_write(struct db *db, struct error *err)
{
    int64_t now = 0;
    int status = ids_now(db, &now, err);
    return status == STATUS_OK ? request_ids_write(&db->ids, now, err) : status;
}

/* Forgets old request ids, along with other work only: an idle cluster writes nothing. */
static int ids_purge(struct db *db, struct error *err)
{
    int64_t now = 0;
    bool more = false;
    int status = ids_now(db, &now, err);
    if (status == STATUS_OK)
        status = request_ids_purge(&db->ids, now - (int64_t)DB_REQUEST_KEEP_S * 1000000000, &more, err);
    db->purge_ms = time_mono_ms() + (more ? 0 : DB_PURGE_INTERVAL_MS);
    return status;
}

/* A failure costs nothing but the purge, unless SQLite gave up the transaction: then it is told. */
static void ids_purge_due(struct db *db, struct error *err)
{
    struct error failed = ERROR_INIT;
    if (time_mono_ms() < db->purge_ms || own_work(db, ids_purge, &failed))
        return;
    log_error("db.purge", "error=\"%s\"", failed.text);
    if (sqlite3_get_autocommit(sql_handle(db->exec)))
        *err = failed;
}

/* Lock held. A batch needs all request ids of the state. Who does not lead keeps nearly up, so that a new leader has little to read. */
static bool ids_due(const struct db *db)
{
    if (!request_ids_behind(&db->ids, db->revision))
        return false;
    return db->leader ? db->queue != NULL : !db->ids.loaded || db->revision - db->ids.revision >= DB_IDS_BEHIND_MAX;
}

/* Lock held at entry and at return. Reads some of them. */
static bool ids_load(struct db *db)
{
    struct error err = ERROR_INIT;
    uint64_t revision = db->revision;
    int schema = db->schema_version;
    turn_set(db, TURN_EXECUTOR);
    pthread_mutex_unlock(&db->lock);
    int status = request_ids_load(&db->ids, revision, schema, &err);
    pthread_mutex_lock(&db->lock);
    turn_set(db, TURN_FREE);
    if (status == STATUS_OK)
        return true;
    log_error("db.ids", "error=\"%s\"", err.text);
    error_prefix(&err, "Cannot read the request ids");
    err.code = STATUS_UNAVAILABLE;
    queue_fail(db, &err);
    return false;
}

/* ---- batches ---- */
struct unchanged { struct db *db; struct request *list; };

static void unchanged_confirmed(void *ud, int status, const struct error *err)
{
    struct unchanged *unchanged = ud;
    struct db *db = unchanged->db;
    pthread_mutex_lock(&db->lock);
    if (status == STATUS_OK)
        requests_finish(db, unchanged->list);
    else
        requests_fail(db, unchanged->list, status, err);
    pthread_mutex_unlock(&db->lock);
    free(unchanged);
    db__answer_few(db);
}

static int batch_open(struct db *db, struct error *err)
{
    int status = STATUS_OK;
    pthread_mutex_lock(&db->lock);
    bool stale = db->catalog_stale;
    db->catalog_stale = false;
    pthread_mutex_unlock(&db->lock);
    if (stale)
        status = capture_reload(&db->capture, db->exec, err);
    if (status == STATUS_OK)
        status = sql__control(db->exec, SQL_BEGIN_WRITE, err);
    if (status == STATUS_OK)
        status = capture_begin(&db->capture, err);
    request_ids_begin(&db->ids);
    if (status != STATUS_OK) { /* nothing was done; the next batch tries again */
        if (!sqlite3_get_autocommit(sql_handle(db->exec)))
            db__must(sql__control(db->exec, SQL_ROLLBACK, err), err);
        pthread_mutex_lock(&db->lock);
        db->catalog_stale |= stale;
        pthread_mutex_unlock(&db->lock);
        error_prefix(err, "Cannot start a transaction");
        err->code = STATUS_UNAVAILABLE;
    }
    return status == STATUS_OK ? STATUS_OK : STATUS_UNAVAILABLE;
}

/* Lock held. Takes the first requests of the queue. */
static struct request *batch_take(struct db *db)
{
    struct request *list = NULL, *request;
    size_t count = 0;
    db->arrived = false;
    for (int i = 0; i < DB_BATCH_REQUESTS_MAX && db->queue; i++) {
        request = db->queue;
        DL_DELETE(db->queue, request);
        db->queued--;
        DL_APPEND(list, request);
        count++;
    }
    gather_taken(&db->gather, count, DB_BATCH_REQUESTS_MAX);
    return list;
}

/* Runs what fits; the rest goes back to the head of the queue. */
static bool batch_execute(struct db *db, struct request **list)
{
    struct request *request = *list, *rest = NULL;
    bool alive = true, waits = false;
    while (request && alive && !waits && db->capture.ops.len + db->capture.told_data.len + db->ids.batch.len < DB_BATCH_BYTES_MAX) {
        alive = request_run(db, request);
        request = request->next;
        pthread_mutex_lock(&db->lock);
        waits = db->loop_waits;
        pthread_mutex_unlock(&db->lock);
    }
    pthread_mutex_lock(&db->lock);
    while (request) {
        struct request *next = request->next;
        DL_DELETE(*list, request);
        DL_APPEND(rest, request);
        db->queued++;
        request = next;
    }
    DL_CONCAT(rest, db->queue);
    db->queue = rest;
    pthread_mutex_unlock(&db->lock);
    return alive;
}

/* Rolls back and answers: `err` NULL = each request its own outcome, once the leader is confirmed. Lock held afterwards. */
static void batch_drop(struct db *db, struct request *list, const struct error *err)
{
    struct error rollback = ERROR_INIT;
    if (!sqlite3_get_autocommit(sql_handle(db->exec)))
        db__must(sql__control(db->exec, SQL_ROLLBACK, &rollback), &rollback);
    capture_committed(&db->capture, false);
    pthread_mutex_lock(&db->lock);
    turn_set(db, TURN_FREE);
    if (err) {
        requests_fail(db, list, err->code, err);
        return;
    }
    struct request *request;
    DL_FOREACH(list, request)
        request->revision = db->revision;
    struct unchanged *unchanged = xmalloc(sizeof *unchanged);
    *unchanged = (struct unchanged){db, list};
    pthread_mutex_unlock(&db->lock);
    raft_node_confirm_leader(db->raft, unchanged_confirmed, unchanged);
    pthread_mutex_lock(&db->lock);
}

static void tell_full(struct db *db)
{
    if (db->callbacks.full)
        db->callbacks.full(db->callbacks.ud);
}

/* Lock held at entry and at return. */
static void batch_run(struct db *db)
{
    struct error err = ERROR_INIT;
    struct request *list = batch_take(db);
    turn_set(db, TURN_EXECUTOR);
    uint64_t base = db->revision;
    uint32_t version = (uint32_t)db->schema_version;
    pthread_mutex_unlock(&db->lock);
    if (batch_open(db, &err) != STATUS_OK) {
        log_error("db.batch", "error=\"%s\"", err.text);
        tell_full(db);
        batch_drop(db, list, &err);
        return;
    }
    if (!batch_execute(db, &list))
        error_set(&err, STATUS_UNAVAILABLE, "%s", sqlite3_errmsg(sql_handle(db->exec)));
    else if (own_work(db, ids_write, &err) && db->capture.count > 0)
        ids_purge_due(db, &err);
    if (err.code != STATUS_OK) {
        error_prefix(&err, "The database could not write");
        err.code = STATUS_UNAVAILABLE;
        log_error("db.batch", "error=\"%s\"", err.text);
        tell_full(db);
        batch_drop(db, list, &err);
        return;
    }
    if (db->capture.count == 0 && db->capture.told == 0) {
        batch_drop(db, list, NULL);
        return;
    }
    db__must(capture_finish(&db->capture, &err), &err);
    struct buf entry = {0};
    capture_encode(&db->capture, base, version, &entry);
    pthread_mutex_lock(&db->lock);
    if (db->loop_waits) { /* the state is about to move on: the entry would be void */
        pthread_mutex_unlock(&db->lock);
        buf_free(&entry);
        error_set(&err, STATUS_UNAVAILABLE, "The leader changed before the write was proposed");
        batch_drop(db, list, &err);
        return;
    }
    struct proposal *proposal = proposal_create(ENTRY_ROWS, 1);
    proposal->requests = list;
    db->pending = proposal;
    turn_set(db, TURN_PENDING); /* from here on the transaction belongs to the loop */
    pthread_mutex_unlock(&db->lock);
    raft_node_propose(db->raft, entry.data, entry.len, proposal);
    buf_free(&entry);
    pthread_mutex_lock(&db->lock);
}

/* ---- schema ---- */
/* Lock held at entry and at return. Tries the next step on the replay connection (the turn is ours), then proposes it. */
/* Lock held, but released meanwhile. Runs the step and rolls it back: a step that fails once it is in the log stops every replica. */
static int schema_try(struct db *db, const struct entry *entry, struct error *err)
{
    struct error rollback = ERROR_INIT;
    struct catalog catalog;
    turn_set(db, TURN_EXECUTOR);
    pthread_mutex_unlock(&db->lock);
    int status = sql__control(db->replay, SQL_BEGIN_WRITE, err);
    if (status == STATUS_OK)
        status = schema_run(db->replay, (int)entry->schema_version, (const char *)entry->body, entry->body_len, entry->time_ns, err);
    if (status == STATUS_OK) /* every table must be one that can be captured */
        status = catalog_load(db->replay, &catalog, err);
    if (status == STATUS_OK)
        catalog_free(&catalog);
    if (!sqlite3_get_autocommit(sql_handle(db->replay)))
        db__must(sql__control(db->replay, SQL_ROLLBACK, &rollback), &rollback);
    pthread_mutex_lock(&db->lock);
    turn_set(db, TURN_FREE);
    return status;
}

/* `empty`: nothing has been written to the database yet, so there is no row that could make the step fail. */
static bool schema_propose(struct db *db, bool empty)
{
    struct error err = ERROR_INIT;
    int version = db->schema_version + 1;
    const struct schema_step step = schema_step(version);
    struct entry entry = {.kind = ENTRY_SCHEMA, .base = db->revision, .schema_version = (uint32_t)version, .time_ns = time_unix_ns(),
                          .body = (const uint8_t *)step.text, .body_len = strlen(step.text)};
    if (!empty && schema_try(db, &entry, &err) != STATUS_OK) {
        log_error("db.schema", "step=%s error=\"%s\"", step.name, err.text);
        return false;
    }
    struct proposal *proposal = proposal_create(ENTRY_SCHEMA, 1);
    db->pending = proposal;
    pthread_mutex_unlock(&db->lock);
    struct buf data = {0};
    entry_encode(&entry, &data);
    raft_node_propose(db->raft, data.data, data.len, proposal);
    buf_free(&data);
    pthread_mutex_lock(&db->lock);
    return true;
}

/* ---- the WAL ---- */
/* Lock held. Readers that overlap keep SQLite from reusing the WAL; hold new ones back until the last has ended. */
static void wal_drain(struct db *db)
{
    struct timespec deadline;
    time_deadline(&deadline, DB_DRAIN_TIMEOUT_MS);
    db->gate = true;
    while (!db->closing && (db->readers_busy || db->turn != TURN_FREE)) {
        pthread_cond_t *cond = db->readers_busy ? &db->changed : &db->turned;
        if (pthread_cond_timedwait(cond, &db->lock, &deadline) == ETIMEDOUT)
            break;
    }
    db->drain_ms = time_mono_ms() + DB_DRAIN_RETRY_MS;
    if (!db->readers_busy && db->turn == TURN_FREE && !db->closing) {
        turn_set(db, TURN_EXECUTOR);
        pthread_mutex_unlock(&db->lock);
        /* The loop waits for the turn: never wait here for the connection of a snapshot or digest, which are no `readers`. */
        sqlite3_busy_timeout(sql_handle(db->exec), 0);
        int rc = sqlite3_wal_checkpoint_v2(sql_handle(db->exec), "main", SQLITE_CHECKPOINT_TRUNCATE, NULL, NULL);
        sqlite3_busy_timeout(sql_handle(db->exec), SQL_BUSY_TIMEOUT_MS);
        pthread_mutex_lock(&db->lock);
        if (rc == SQLITE_OK)
            db->wal_pages = 0;
        else
            log_warn("db.checkpoint", "error=\"%s\"", sqlite3_errstr(rc)); /* a snapshot or digest is being read */
        turn_set(db, TURN_FREE);
    }
    db->gate = false;
    pthread_cond_broadcast(&db->changed);
}

/* Lock held. The first step makes the tables that tell what all members know; the others wait for db_schema_allow. */
static bool schema_due(const struct db *db)
{
    return db->schema_version == 0 || db->schema_version < db->schema_allowed;
}

/* Lock held. What is just coming in goes along, but does not hold up a batch twice. */
static bool batch_due(const struct db *db)
{
    return db->queue && (db->arriving == 0 || db->arrived);
}

/* Lock held; wakes up earlier when enough have come. */
static void batch_wait(struct db *db, int64_t us)
{
    const int64_t until_us = db__now_us() + us;
    const struct timespec until = {.tv_sec = until_us / 1000000, .tv_nsec = until_us % 1000000 * 1000};
    db->gathering = true;
    pthread_cond_timedwait(&db->work, &db->lock, &until);
    db->gathering = false;
}

static void *executor_main(void *arg)
{
    struct db *db = arg;
    bool empty = false; /* this thread proposed the first schema step, and no write since */
    pthread_mutex_lock(&db->lock);
    while (!db->closing) {
        bool drain = db->wal_pages > DB_WAL_PAGES_MAX, failed = false;
        int64_t gather_us = 0;
        if (drain && time_mono_ms() >= db->drain_ms) {
            wal_drain(db);
            continue;
        }
        if (db->turn == TURN_FREE && !db->pending && !db->loop_waits) {
            if (db->leader && schema_due(db)) {
                empty = empty || db->schema_version == 0;
                if (schema_propose(db, empty))
                    continue;
                failed = true;
            } else if (ids_due(db)) {
                if (ids_load(db))
                    continue;
                failed = true;
            } else if (db->leader && batch_due(db)) {
                gather_us = gather_left_us(&db->gather, db->queued, DB_BATCH_REQUESTS_MAX, db__now_us());
                if (gather_us == 0) {
                    empty = false;
                    batch_run(db);
                    continue;
                }
            }
        }
        int64_t due = requests_expire(db);
        if (db->answers && !db->answering) { /* after the next batch has been proposed: both go on at the same time */
            pthread_mutex_unlock(&db->lock);
            db__answer(db);
            pthread_mutex_lock(&db->lock);
            continue;
        }
        if (gather_us > 0) {
            batch_wait(db, gather_us);
        } else if (drain || failed || due != INT64_MAX) {
            struct timespec deadline;
            int64_t wait_ms = due != INT64_MAX ? due - time_mono_ms() + 1 : DB_DRAIN_RETRY_MS;
            time_deadline(&deadline, (drain || failed) && wait_ms > DB_DRAIN_RETRY_MS ? DB_DRAIN_RETRY_MS : wait_ms);
            pthread_cond_timedwait(&db->work, &db->lock, &deadline);
        } else {
            pthread_cond_wait(&db->work, &db->lock); /* ended by a request, the loop or executor_stop */
        }
    }
    pthread_mutex_unlock(&db->lock);
    return NULL;
}

int executor_start(struct db *db, struct error *err)
{
    if (pthread_create(&db->executor, NULL, executor_main, db) != 0)
        return error_set(err, STATUS_INTERNAL, "Cannot start the database thread: %s", strerror(errno));
    db->executor_running = true;
    return STATUS_OK;
}

void executor_stop(struct db *db)
{
    if (!db->executor_running)
        return;
    pthread_mutex_lock(&db->lock);
    pthread_cond_broadcast(&db->work);
    pthread_mutex_unlock(&db->lock);
    pthread_join(db->executor, NULL);
    db->executor_running = false;
}
