/* Stores an OIDC user at its first request, so that administrators can find it. The request does not wait for this.
 * If the queue is full or there is no leader, the user's next request queues the record again. */
#include "private.h"

#include "covey/internal/v1/roles.rpc.h"
#include "links.h"
#include "proto/rpc/account.h"
#include "server/core/base/background_task.h"
#include "server/core/base/cluster_calls.h"

#include "proto/core/time_units.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__IdentityRecord identity_record;

enum {
    QUEUE_MAX = 256,
    GAP_MS = 100, /* between two writes of one member; each creates a new view */
    REFUSAL_PAUSE_MS = 5000,
    RELABEL_S = 60 * 60, /* tokens of one user may disagree about the label, and must not cause a write each */
};

bool roles__needs_label(const char *label, int64_t labelled_at, const struct account *account)
{
    if (str_eq(account->label, label) || str_eq(account->label, account->subject)) {
        return false; /* a token without the claim is labelled with its subject */
    }
    return str_eq(label, account->subject) || llabs(time_unix_ns() / NS_PER_S - labelled_at) >= RELABEL_S;
}

/* ---- on every member ---- */

static struct {
    pthread_mutex_t lock;               /* protects the rest */
    identity_record records[QUEUE_MAX]; /* their texts are allocated */
    size_t count;
    int64_t paused_until_ms;
} queue = {.lock = PTHREAD_MUTEX_INITIALIZER};

static int64_t send_records(void *ud)
{
    struct arena arena;
    arena_init(&arena);
    Covey__Internal__V1__RecordIdentitiesRequest request = COVEY__INTERNAL__V1__RECORD_IDENTITIES_REQUEST__INIT;
    request.identities = arena_alloc(&arena, QUEUE_MAX * sizeof(identity_record *));
    pthread_mutex_lock(&queue.lock);
    for (; request.n_identities < queue.count; request.n_identities++) {
        request.identities[request.n_identities] = &queue.records[request.n_identities];
    }
    pthread_mutex_unlock(&queue.lock);

    /* The records stay queued meanwhile, so that further requests of these users add nothing. */
    struct error err = ERROR_INIT;
    const bool failed =
        request.n_identities > 0 &&
        cluster_notify(NULL, "covey.internal.v1.IdentityRecords", "RecordIdentities", &request.base, &err) != STATUS_OK;
    if (failed) {
        log_warn("identity.record", "count=%zu error=\"%s\"", request.n_identities, err.text);
    }

    pthread_mutex_lock(&queue.lock);
    for (size_t i = 0; i < request.n_identities; i++) {
        free(queue.records[i].issuer);
        free(queue.records[i].subject);
        free(queue.records[i].label);
    }
    queue.count -= request.n_identities;
    memmove(queue.records, queue.records + request.n_identities, queue.count * sizeof *queue.records);
    queue.paused_until_ms = failed ? time_mono_ms() + REFUSAL_PAUSE_MS : 0;
    pthread_mutex_unlock(&queue.lock);
    arena_clear(&arena);
    return BACKGROUND_DONE;
}

void roles__record_later(const struct account *account)
{
    static struct background_task task = {.name = "identities", .run = send_records, .gap_ms = GAP_MS};
    pthread_mutex_lock(&queue.lock);
    bool adds = queue.count < QUEUE_MAX && time_mono_ms() >= queue.paused_until_ms;
    for (size_t i = 0; adds && i < queue.count; i++) {
        adds = !str_eq(queue.records[i].subject, account->subject) || !str_eq(queue.records[i].issuer, account->issuer);
    }
    if (adds) {
        identity_record *record = &queue.records[queue.count++];
        covey__internal__v1__identity_record__init(record);
        record->issuer = xstrdup(account->issuer);
        record->subject = xstrdup(account->subject);
        record->label = xstrdup(account->label);
    }
    pthread_mutex_unlock(&queue.lock);
    if (adds) {
        background_task_request(&task);
    }
}

/* ---- on the leader ---- */

struct record_work {
    struct rpc_call *call;
    const Covey__Internal__V1__RecordIdentitiesRequest *request;
};

static int insert_user(struct sql *sql, struct rpc_call *call, const identity_record *record, struct error *err)
{
    int64_t users = 0;
    if (sql_get_int(sql, &users, err, "SELECT count(subject) FROM identities", "") != STATUS_OK) {
        return (int)err->code;
    }
    if (users >= ROLES_USERS_MAX) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "At most %d OIDC users are stored; delete unused ones",
                         ROLES_USERS_MAX);
    }
    roles__emit(call, roles__identity_kind(true), "created", record->subject, NULL);
    return sql_exec(sql, err, "INSERT INTO identities (issuer, subject, label, labelled_at) VALUES (?1, ?2, ?3, ?4)",
                    "sssi", record->issuer, record->subject, record->label, time_unix_ns() / NS_PER_S);
}

static int write_record(struct sql *sql, struct rpc_call *call, const identity_record *record, struct error *err)
{
    const struct account account = {.subject = record->subject, .label = record->label};
    struct sql_stmt *row =
        sql_query(sql, "SELECT id, label, labelled_at FROM identities WHERE subject = ?1 AND issuer = ?2", "ss",
                  record->subject, record->issuer);
    const int64_t id = sql_next(row) ? sql_int(row, 0) : 0;
    const bool relabels = id != 0 && roles__needs_label(sql_text(row, 1), sql_int(row, 2), &account);
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (relabels) {
        return sql_exec(sql, err, "UPDATE identities SET label = ?2, labelled_at = ?3 WHERE id = ?1", "isi", id,
                        record->label, time_unix_ns() / NS_PER_S);
    }
    return id == 0 ? insert_user(sql, call, record, err) : STATUS_OK;
}

int roles__create_user(struct sql *sql, struct rpc_call *call, const Covey__V1__UpdateIdentityRequest *request,
                       struct error *err)
{
    enum { TEXT_BYTES_MAX = 1024 };
    const char *const texts[] = {request->id, request->issuer, request->name};
    identity_record record = COVEY__INTERNAL__V1__IDENTITY_RECORD__INIT;
    if (!str_eq(request->authentication_method, "oidc") || str_empty(request->id)) {
        return error_invalid(err, "issuer", "issuer: needs the subject of an OIDC user as the ID");
    }
    for (size_t i = 0; i < countof(texts); i++) {
        if (strlen(texts[i]) > TEXT_BYTES_MAX || !str_plain(texts[i])) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "id, issuer and name must be single lines of at most %d bytes", TEXT_BYTES_MAX);
        }
    }
    record.issuer = request->issuer;
    record.subject = request->id;
    record.label = !str_empty(request->name) ? request->name : request->id;
    return write_record(sql, call, &record, err);
}

static int write_link(struct sql *sql, struct rpc_call *call, const identity_record *record, struct error *err)
{
    if (*record->token_subject == '\0') {
        return STATUS_OK;
    }
    identity_record other = *record;
    other.subject = record->token_subject;
    if (write_record(sql, call, &other, err) != STATUS_OK) {
        return (int)err->code;
    }
    return roles__link_users(sql, record->issuer, record->subject, other.subject, err);
}

static int write_records(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct record_work *work = ud;
    for (size_t i = 0; i < work->request->n_identities; i++) {
        if (write_record(sql, work->call, work->request->identities[i], err) != STATUS_OK ||
            write_link(sql, work->call, work->request->identities[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int record_identities(struct rpc_call *call, const Covey__Internal__V1__RecordIdentitiesRequest *request,
                             Covey__V1__Empty **response, struct error *err, void *ud)
{
    const struct record_work work = {call, request};
    return roles__change(call, write_records, &work, sizeof work, err);
}

void roles__bind_records(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_IdentityRecords, RecordIdentities, record_identities),
    };
    rpc_bind("covey.internal.v1.IdentityRecords", bindings, countof(bindings), NULL);
}
