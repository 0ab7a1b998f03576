/* See open_calls.h. */
#include "open_calls.h"

#include "roles.h"
#include "rpc_private.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <utlist.h>

struct open_call {
    struct open_call *prev, *next;
    struct rpc_call *call; /* valid while it is listed: its done hook removes the entry */
    char **projects;       /* those that the call uses, as far as they are known */
    size_t project_count;
    bool has_request; /* `projects` includes those of the request */
};

static struct {
    pthread_mutex_t lock; /* protects the rest, the entries and rpc_call.open; taken before the policy's locks */
    struct open_call *calls;
    bool recheck_scheduled;
} table = {.lock = PTHREAD_MUTEX_INITIALIZER};

static bool is_stream(const struct method *method)
{
    return method->client_streaming || method->server_streaming;
}

bool open_calls__stays_open(const struct method *method)
{
    return is_stream(method) || (method->is_long && !method->write);
}

/* ---- the access check ---- */

struct caller rpc_caller_now(const struct caller *caller, struct arena *arena)
{
    struct caller now = *caller;
    now.arena = arena;
    now.class = CALLER_NONE;
    now.restricted = false;
    now.projects = NULL;
    now.permissions = NULL;
    rpc__policy.classify(rpc__policy.ud, &now);
    return now;
}

/* The call's caller with the permissions that it has now. */
static struct caller caller_of_call_now(const struct rpc_call *call, struct arena *arena)
{
    struct caller now = rpc_caller_now(&call->caller, arena);
    roles_apply(&now, call->method->role);
    return now;
}

/* Whether `one` may see every project that `other` may see. */
static bool includes(const struct caller *one, const struct caller *other)
{
    if (!one->restricted || !other->restricted) {
        return !one->restricted;
    }
    if (rpc_views_server(other) && !rpc_views_server(one)) {
        return false;
    }
    /* Lists come in the same order, so an unchanged one costs no search. */
    char **own = one->projects;
    for (char **project = other->projects; project != NULL && *project != NULL; project++) {
        if (own != NULL && *own != NULL && strcmp(*own, *project) == 0) {
            own++;
        } else if (!rpc_sees(one, *project)) {
            return false;
        }
    }
    return true;
}

/* Whether both callers receive the same rows of these projects, with or without their secrets. */
static bool see_alike(const struct caller *one, const struct caller *other, char *const *projects, size_t count)
{
    for (size_t i = 0; i < count && projects != NULL && projects[i] != NULL; i++) {
        const enum rpc_role a = rpc_role_in(one, projects[i]), b = rpc_role_in(other, projects[i]);
        if (a != b && (a < RPC_ROLE_OPERATOR || b < RPC_ROLE_OPERATOR)) {
            return false;
        }
    }
    return true;
}

/* The handler of a stream over rows filters by the permissions at its start, so any change to those ends it. */
static bool has_same_filter(const struct open_call *open, const struct caller *now)
{
    const struct caller *before = &open->call->caller;
    if (now->restricted != before->restricted || rpc_views_server(now) != rpc_views_server(before)) {
        return false;
    }
    if (open->project_count > 0) {
        return see_alike(now, before, open->projects, open->project_count);
    }
    if (now->permissions == NULL && before->permissions == NULL) {
        return includes(now, before) && includes(before, now);
    }
    return see_alike(now, before, now->projects, SIZE_MAX) && see_alike(now, before, before->projects, SIZE_MAX);
}

static bool is_permitted(const struct open_call *open, const struct caller *now)
{
    const struct rpc_call *call = open->call;
    const struct method *method = call->method;
    const struct caller *before = &call->caller;
    if (now->class == CALLER_NONE || roles__check(call, now, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    if (method->scope == RPC_SCOPE_ROWS && method->server_streaming && !method->client_streaming) {
        return has_same_filter(open, now);
    }
    if (method->project_field_count > 0 && !open->has_request) {
        return includes(now, before); /* its first message would be checked against the former permissions */
    }
    for (size_t i = 0; i < open->project_count; i++) {
        /* A project that the client never had is open to it by a secret, or is public. */
        if (rpc_sees(before, open->projects[i]) && !rpc_sees(now, open->projects[i])) {
            return false;
        }
    }
    return true;
}

static void entry_free(struct open_call *open)
{
    for (size_t i = 0; i < open->project_count; i++) {
        free(open->projects[i]);
    }
    free(open->projects);
    free(open);
}

static void revoke_call(struct rpc_call *call)
{
    log_info("rpc.revoked", "method=%s client=%s address=%s", call->method->path, call->caller.username,
             call->caller.address);
    /* A status would wait behind the queued messages, and would not stop a handler that reads. */
    grpc_call_cancel_with_status(call->call, GRPC_STATUS_PERMISSION_DENIED,
                                 "not authorized: the client's permissions have changed", NULL);
}

void rpc_recheck_open_calls(void)
{
    struct open_call *revoked = NULL, *open = NULL, *next = NULL;
    struct arena arena;
    arena_init(&arena);
    pthread_mutex_lock(&table.lock);
    DL_FOREACH_SAFE(table.calls, open, next)
    {
        const struct caller now = caller_of_call_now(open->call, &arena);
        if (!is_permitted(open, &now)) {
            DL_DELETE(table.calls, open);
            DL_APPEND(revoked, open);
            open->call->open = NULL;
            call__hold(open->call);
        }
        arena_clear(&arena);
    }
    pthread_mutex_unlock(&table.lock);
    DL_FOREACH_SAFE(revoked, open, next)
    {
        revoke_call(open->call);
        call__drop(open->call);
        entry_free(open);
    }
}

static void run_recheck(struct task *task);

/* The timer runs only while calls are open. No call outlives its server, so none is scheduled after rpc_shutdown(). */
static void recheck_schedule_locked(void)
{
    static struct task task = {.run = run_recheck};
    if (!table.recheck_scheduled && table.calls != NULL) {
        table.recheck_scheduled = true;
        pool_submit_later(rpc__pool_agent, &task, OPEN_CALLS_RECHECK_MS);
    }
}

static void run_recheck(struct task *task)
{
    rpc_recheck_open_calls();
    pthread_mutex_lock(&table.lock);
    table.recheck_scheduled = false;
    recheck_schedule_locked();
    pthread_mutex_unlock(&table.lock);
}

/* ---- what a call uses ---- */

static void add_project(struct open_call *open, const char *project)
{
    open->projects = xrealloc(open->projects, (open->project_count + 1) * sizeof *open->projects);
    open->projects[open->project_count++] = xstrdup(project);
}

void open_calls__note_request(const struct rpc_call *call, const ProtobufCMessage *request)
{
    if (!open_calls__stays_open(call->method)) {
        return;
    }
    pthread_mutex_lock(&table.lock);
    struct open_call *open = call->open;
    if (open != NULL && !open->has_request) {
        open->has_request = true;
        for (size_t i = 0; i < call->method->project_field_count; i++) {
            const char *project = scope__project(call->method, request, i);
            if (project != NULL) {
                add_project(open, project);
            }
        }
    }
    pthread_mutex_unlock(&table.lock);
}

void rpc_call_needs_project(struct rpc_call *call, const char *project)
{
    pthread_mutex_lock(&table.lock);
    if (call->open != NULL) {
        add_project(call->open, project);
    }
    pthread_mutex_unlock(&table.lock);
}

/* ---- registering ---- */

static void unregister(struct rpc_call *call, void *ud)
{
    pthread_mutex_lock(&table.lock);
    struct open_call *open = call->open;
    if (open != NULL) {
        call->open = NULL;
        DL_DELETE(table.calls, open);
        entry_free(open);
    }
    pthread_mutex_unlock(&table.lock);
}

void rpc_call_outlives_trust(struct rpc_call *call)
{
    unregister(call, NULL);
}

/* Streams over rows (events, the streams of operations) and gRPC's own services have no thread. */
static bool is_transfer(const struct method *method)
{
    return is_stream(method) && method->scope != RPC_SCOPE_ROWS && !rpc__is_grpc_service(method);
}

static bool is_session(const struct method *method)
{
    return is_transfer(method) && method->client_streaming && method->server_streaming;
}

static bool is_import(const struct method *method)
{
    return method->client_streaming && method->raw_body;
}

static const struct limit {
    const char *name;
    bool (*counts)(const struct method *method);
    int per_client, together;
} limits[] = {
    {"streams and waits", open_calls__stays_open, OPEN_CALLS_PER_CLIENT_MAX, OPEN_CALLS_RESTRICTED_MAX},
    {"transfers, RunCommand calls and SFTP sessions", is_transfer, OPEN_TRANSFERS_PER_CLIENT_MAX,
     OPEN_TRANSFERS_RESTRICTED_MAX},
    {"RunCommand calls and SFTP sessions", is_session, OPEN_TRANSFERS_PER_CLIENT_MAX, OPEN_SESSIONS_RESTRICTED_MAX},
    {"imports of images and backups", is_import, OPEN_IMPORTS_PER_CLIENT_MAX, OPEN_IMPORTS_RESTRICTED_MAX},
};

static int check_limit_locked(const struct limit *limit, const struct caller *client, struct error *err)
{
    int own = 0, together = 0;
    for (const struct open_call *open = table.calls; open != NULL; open = open->next) {
        if (open->call->caller.restricted && limit->counts(open->call->method)) {
            own += strcmp(open->call->caller.username, client->username) == 0;
            together++;
        }
    }
    if (own >= limit->per_client) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "A restricted client may have at most %d %s open on a member",
                         limit->per_client, limit->name);
    }
    if (together >= limit->together) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED,
                         "All restricted clients together may have at most %d %s open on a member", limit->together,
                         limit->name);
    }
    return STATUS_OK;
}

static int check_limits_locked(const struct rpc_call *call, struct error *err)
{
    for (size_t i = 0; i < countof(limits); i++) {
        if (limits[i].counts(call->method) && check_limit_locked(&limits[i], &call->caller, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A member that has not yet received a new credential leaves the check to the member that forwarded the call. */
static bool knows_permissions(const struct rpc_call *call)
{
    struct arena arena;
    arena_init(&arena);
    const struct caller now = caller_of_call_now(call, &arena);
    const bool known = now.class != CALLER_NONE && includes(&now, &call->caller);
    arena_clear(&arena);
    return known;
}

int open_calls__register(struct rpc_call *call, struct error *err)
{
    const struct caller *caller = &call->caller;
    const bool has_credential =
        caller->class != CALLER_NONE && (caller->fingerprint[0] != '\0' || caller->account != NULL);
    if (!open_calls__stays_open(call->method) || !has_credential || rpc__policy.classify == NULL ||
        str_prefix(call->method->service, "covey.internal.") || (call->forwarded > 0 && !knows_permissions(call))) {
        return STATUS_OK;
    }
    pthread_mutex_lock(&table.lock);
    const int status = caller->restricted ? check_limits_locked(call, err) : STATUS_OK;
    if (status == STATUS_OK) {
        struct open_call *open = xcalloc(1, sizeof *open);
        open->call = call;
        call->open = open;
        DL_APPEND(table.calls, open);
        recheck_schedule_locked();
    }
    pthread_mutex_unlock(&table.lock);
    if (status == STATUS_OK) {
        call__watch_end(call);
        rpc_call_on_done(call, unregister, NULL);
    }
    return status;
}
