/* The sessions of migrations (see migrate.h). A session is identified by its operation's UUID, and lasts from its
 * request until it is completed or abandoned. Runs on the calls' threads; the watcher thread expires idle sessions. */
#include "migrate_private.h"

#include "proto/core/secret.h"
#include "server/agent/instance/exec.h"
#include "transfers_state.h"
#include <malloc.h>
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__MigrationSession Request;

enum { IDLE_MS_MAX = 60000, SESSIONS_MAX = 64 };
static const char *const names[MIGRATE_STREAMS] = {"control", "fs"};

/* ---- the table ---- */

static void session_free(struct migration_session *session)
{
    migration_watch_end(&session->watch, STATUS_ABORTED, ERROR_IGNORED);
    for (int i = 0; i < MIGRATE_STREAMS; i++) {
        if (session->streams[i] != NULL) {
            migration_stream_close(session->streams[i]);
            migration_stream_unref(session->streams[i]);
        }
        free(session->secrets[i]);
    }
    json_decref(session->offer.ids);
    arena_clear(&session->arena);
    free(session->operation);
    free(session);
}

static struct migration_session **find_locked(struct host *host, const char *operation)
{
    struct migration_session **at = &host->transfers->migrations;
    while (*at != NULL && strcmp((*at)->operation, operation) != 0) {
        at = &(*at)->next;
    }
    return at;
}

void migrate__end_session(struct host *host, struct migration_session *session)
{
    transfers__lock(host);
    *find_locked(host, session->operation) = session->next;
    transfers__unlock(host);
    session_free(session);
    malloc_trim(0); /* return the megabytes that gRPC's buffers occupied */
}

static int session_add(struct host *host, struct migration_session *session, struct error *err)
{
    unsigned count = 0;
    transfers__lock(host);
    for (const struct migration_session *one = host->transfers->migrations; one != NULL; one = one->next) {
        count += one->streams[MIGRATE_CONTROL] != NULL; /* entries without streams only mark a cancellation */
    }
    const bool known = *find_locked(host, session->operation) != NULL;
    const bool room = count < SESSIONS_MAX && !host->stopping;
    if (room && !known) {
        session->next = host->transfers->migrations;
        host->transfers->migrations = session;
    }
    transfers__unlock(host);
    if (known) { /* a former leader began it, and the other server's streams cannot be reused */
        return error_set(err, STATUS_ABORTED, "The migration was interrupted: start it again");
    }
    return room ? STATUS_OK
                : error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED,
                                "More than %d migrations on this member", SESSIONS_MAX);
}

struct migration_stream *migrate__stream(struct host *host, const char *operation, const char *secret)
{
    struct migration_stream *found = NULL;
    transfers__lock(host);
    const struct migration_session *session = *find_locked(host, operation);
    for (int i = 0; session != NULL && i < MIGRATE_STREAMS; i++) {
        if (secret_equal(session->secrets[i], secret)) {
            found = migration_stream_ref(session->streams[i]);
        }
    }
    transfers__unlock(host);
    return found;
}

bool migrate__has(struct host *host, const char *operation)
{
    transfers__lock(host);
    const bool known = *find_locked(host, operation) != NULL;
    transfers__unlock(host);
    return known;
}

void migrate__tick(struct host *host, bool all)
{
    for (bool more = true; more;) {
        struct migration_session *left = NULL;
        const int64_t now = time_mono_ms();
        transfers__lock(host);
        for (struct migration_session **at = &host->transfers->migrations; *at != NULL && left == NULL;) {
            if ((*at)->busy && all) { /* its call then ends it */
                migration_stream_close((*at)->streams[MIGRATE_CONTROL]);
                migration_stream_close((*at)->streams[MIGRATE_FS]);
            }
            if ((*at)->busy || (!all && now - (*at)->left_ms < IDLE_MS_MAX)) {
                at = &(*at)->next;
                continue;
            }
            left = *at;
            *at = left->next;
        }
        transfers__unlock(host);
        more = left != NULL;
        if (left != NULL) {
            session_free(left);
        }
    }
}

/* Marks the operation as cancelled, so that a request that is still on its way is refused. */
static void mark_cancelled(struct host *host, const char *operation)
{
    struct migration_session *mark = xcalloc(1, sizeof *mark);
    arena_init(&mark->arena);
    mark->operation = xstrdup(operation);
    mark->left_ms = time_mono_ms();
    mark->next = host->transfers->migrations;
    host->transfers->migrations = mark;
}

int migrate__cancel(struct host *host, const char *operation, struct error *err)
{
    struct migration_stream *streams[MIGRATE_STREAMS] = {NULL};
    transfers__lock(host);
    const struct migration_session *session = *find_locked(host, operation);
    for (int i = 0; session != NULL && i < MIGRATE_STREAMS && session->streams[i] != NULL; i++) {
        streams[i] = migration_stream_ref(session->streams[i]);
    }
    if (session == NULL) {
        mark_cancelled(host, operation);
    }
    transfers__unlock(host);
    for (int i = 0; i < MIGRATE_STREAMS && streams[i] != NULL; i++) { /* the call that uses the session then ends it */
        migration_stream_close(streams[i]);
        migration_stream_unref(streams[i]);
    }
    return STATUS_OK;
}

/* ---- connecting ---- */

static int connect_all(struct host *host, struct migration_session *session, const Request *request, struct error *err)
{
    const int64_t until = time_mono_ms() + MIGRATION_CONNECT_MS;
    if (str_empty(request->url)) {
        stream__offer(host, request->operation); /* a client can be faster than the leader */
    }
    for (int i = 0; i < MIGRATE_STREAMS; i++) {
        int status = str_empty(request->url) ? migration_stream_wait(session->streams[i], until, err)
                                             : migration_dial(session->streams[i], request->url, session->secrets[i],
                                                              request->certificate, err);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

int migrate__open_session(struct host *host, const Request *request, struct migration_session **out, struct error *err)
{
    struct migration_session *session = xcalloc(1, sizeof *session);
    *out = NULL;
    arena_init(&session->arena);
    session->busy = true;
    session->operation = xstrdup(request->operation);
    for (int i = 0; i < MIGRATE_STREAMS; i++) {
        session->streams[i] = migration_stream_new();
        for (size_t k = 0; k < request->n_secrets; k++) {
            if (strcmp(request->secrets[k]->key, names[i]) == 0 && !str_empty(request->secrets[k]->value)) {
                session->secrets[i] = xstrdup(request->secrets[k]->value);
            }
        }
    }
    int status = session->secrets[MIGRATE_CONTROL] != NULL && session->secrets[MIGRATE_FS] != NULL
                     ? session_add(host, session, err)
                     : error_set(err, STATUS_INVALID_ARGUMENT, "Missing secret of a migration's stream");
    if (status != STATUS_OK) {
        session_free(session);
        return status;
    }
    status = connect_all(host, session, request, err);
    if (status != STATUS_OK) {
        migrate__end_session(host, session);
        return status;
    }
    *out = session;
    return STATUS_OK;
}

void migrate__leave_session(struct host *host, struct migration_session *session)
{
    transfers__lock(host);
    session->busy = false;
    session->left_ms = time_mono_ms();
    transfers__unlock(host);
}

struct migration_session *migrate__claim_session(struct host *host, const char *operation)
{
    transfers__lock(host);
    struct migration_session *session = *find_locked(host, operation);
    if (session != NULL && (session->busy || session->streams[MIGRATE_CONTROL] == NULL)) {
        session = NULL;
    }
    if (session != NULL) {
        session->busy = true;
    }
    transfers__unlock(host);
    return session;
}

/* ---- rsync on the session's second stream ---- */

static int lane_read(void *ud, const uint8_t **data, size_t *len, struct error *err)
{
    return migration_stream_read(ud, data, len, err);
}

static int lane_write(void *ud, const void *data, size_t len, struct error *err)
{
    return migration_stream_write(ud, len > 0 ? data : NULL, len, err);
}

struct rsync_lane migrate__lane(const struct migration_session *session)
{
    return (struct rsync_lane){lane_read, lane_write, session->streams[MIGRATE_FS]};
}

struct rsync_options migrate__rsync_options(const struct migration_session *session)
{
    const struct migration_offer *offer = &session->offer;
    return (struct rsync_options){.no_xattrs = !offer->xattrs,
                                  .no_delete = offer->no_delete,
                                  .compress = offer->compress,
                                  .checksums = offer->checksums};
}

void migrate__decline_features(struct migration_offer *offer)
{
    offer->xattrs = false;
    offer->compress = false;
    offer->no_delete = true;
}

int migrate__run_rsync(struct host *host, const struct migration_session *session, struct rsync_job job,
                       struct error *err)
{
    const struct rsync_lane lane = migrate__lane(session);
    const bool ignore_times = job.options.ignore_times;
    job.options = migrate__rsync_options(session);
    job.options.ignore_times = ignore_times;
    job.own = session->offer.links;
    return rsync__exchange(host, &job, &lane, err);
}

int migrate__receive_offer(struct migration_session *session, int stream, struct error *err)
{
    json_decref(session->offer.ids);
    return migration_offer_receive(session->streams[stream], &session->arena, &session->offer, err);
}
