/* What an operation has to do with the client that requested it: the limits of restricted clients, and the end of
 * operations with streams when their client loses its permissions. Streams can be attached with a secret alone, so the
 * check of open calls (proto/rpc/open_calls.h) does not cover them all. */
#include "operations_private.h"

#include "proto/rpc/account.h"
#include "proto/rpc/open_calls.h"
#include "proto/rpc/roles.h"
#include "server/core/events/redact.h"

#include <stdlib.h>
#include <string.h>

/* ---- storing ---- */

void op__requestor_set(struct op *op, const struct caller *caller)
{
    struct caller *out = &op->requestor;
    *out = (struct caller){.restricted = caller->restricted};
    snprintf(out->protocol, sizeof out->protocol, "%s", caller->protocol);
    snprintf(out->username, sizeof out->username, "%s", caller->username);
    snprintf(out->address, sizeof out->address, "%s", caller->address);
    out->account = caller->account != NULL ? account_parse(caller->account->text, &op->arena) : NULL;
    if (caller->class != CALLER_CLIENT) {
        return;
    }
    /* The leader cannot follow a client that only another member's certificate authority trusts. */
    struct arena arena;
    arena_init(&arena);
    const struct caller here = rpc_caller_now(caller, &arena);
    arena_clear(&arena);
    if (here.class == CALLER_CLIENT) {
        snprintf(out->fingerprint, sizeof out->fingerprint, "%s", caller->fingerprint);
        out->cert_pem = arena_strdup(&op->arena, here.by_authority ? caller->cert_pem : NULL);
    }
}

char *op__requestor_text(const struct op *op)
{
    const struct caller *caller = &op->requestor;
    json_t *object =
        json_pack("{s:s, s:s, s:s, s:s*, s:s*, s:s*, s:o*}", "username", caller->username, "protocol", caller->protocol,
                  "address", caller->address, "credential", caller->fingerprint[0] != '\0' ? caller->fingerprint : NULL,
                  "certificate", caller->cert_pem, "account", caller->account != NULL ? caller->account->text : NULL,
                  "restricted", caller->restricted ? json_true() : NULL);
    char *text = object != NULL ? json_dumps(object, JSON_COMPACT) : NULL;
    json_decref(object);
    return text != NULL ? text : xstrdup("");
}

static void copy_field(char *out, size_t size, const json_t *object, const char *key)
{
    const char *value = json_string_value(json_object_get(object, key));
    snprintf(out, size, "%s", value != NULL ? value : "");
}

void op__requestor_load(struct op *op, const char *text)
{
    struct caller *out = &op->requestor;
    json_t *object = json_loads(text, 0, NULL);
    copy_field(out->username, sizeof out->username, object, "username");
    copy_field(out->protocol, sizeof out->protocol, object, "protocol");
    copy_field(out->address, sizeof out->address, object, "address");
    copy_field(out->fingerprint, sizeof out->fingerprint, object, "credential");
    out->cert_pem = arena_strdup(&op->arena, json_string_value(json_object_get(object, "certificate")));
    out->account = account_parse(json_string_value(json_object_get(object, "account")), &op->arena);
    out->restricted = json_is_true(json_object_get(object, "restricted"));
    json_decref(object);
}

Covey__V1__Requestor *op__requestor_render(const struct op *op, struct arena *arena)
{
    const struct caller *caller = &op->requestor;
    if (caller->protocol[0] == '\0') {
        return NULL;
    }
    Covey__V1__Requestor *out = arena_alloc(arena, sizeof *out);
    covey__v1__requestor__init(out);
    out->username = arena_strdup(arena, caller_name(caller));
    out->protocol = arena_strdup(arena, caller_method(caller));
    out->address = arena_strdup(arena, caller->address);
    return out;
}

/* ---- viewers ---- */

Covey__V1__Operation *op__shown_to(const struct caller *caller, Covey__V1__Operation *operation, const char *project,
                                   struct arena *arena)
{
    Covey__V1__Operation *shown = arena_memdup(arena, operation, sizeof *operation);
    /* An untrusted caller has presented a secret of the operation. */
    if (caller->class != CALLER_NONE && rpc_role_in(caller, project) < RPC_ROLE_OPERATOR) {
        shown->metadata = redact_operation_metadata(operation->metadata, arena);
    }
    op__render_result(shown, arena);
    return shown;
}

/* ---- limits ---- */

static bool is_session(const struct op *op)
{
    return op->kind != NULL && op->kind->session;
}

static bool is_of_client(const struct op *op, const struct caller *client)
{
    return op->requestor.restricted && strcmp(op->requestor.username, client->username) == 0;
}

int op__check_client_limits_locked(const struct caller *client, const struct op_kind *kind, struct error *err)
{
    size_t own = 0, own_sessions = 0, sessions = 0;
    if (!client->restricted) {
        return STATUS_OK;
    }
    for (const struct op *op = ops.table; op != NULL; op = op->hh.next) {
        if (op->requestor.restricted && !op_final(op)) {
            own += is_of_client(op, client);
            own_sessions += is_of_client(op, client) && is_session(op);
            sessions += is_session(op);
        }
    }
    if (own >= OPERATION_LIVE_PER_CLIENT_MAX) {
        return error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED,
                             "A restricted client may have at most %d unfinished operations",
                             OPERATION_LIVE_PER_CLIENT_MAX);
    }
    if (kind->session && own_sessions >= OPERATION_SESSIONS_PER_CLIENT_MAX) {
        return error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED,
                             "A restricted client may run at most %d commands, consoles and stops without a time limit",
                             OPERATION_SESSIONS_PER_CLIENT_MAX);
    }
    if (kind->session && sessions >= OPERATION_SESSIONS_RESTRICTED_MAX) {
        return error_because(
            err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED,
            "All restricted clients together may run at most %d commands, consoles and stops without a "
            "time limit",
            OPERATION_SESSIONS_RESTRICTED_MAX);
    }
    return STATUS_OK;
}

bool op__must_wait_locked(const struct op *op)
{
    size_t running = 0;
    if (!op->requestor.restricted || is_session(op)) {
        return false;
    }
    for (const struct op *other = ops.table; other != NULL; other = other->hh.next) {
        running += other->running && !is_session(other) && is_of_client(other, &op->requestor);
    }
    return running >= OPERATION_TASKS_PER_CLIENT_MAX;
}

void op__start_waiting_locked(const struct op *ended)
{
    /* The table keeps the order of creation. */
    for (struct op *op = ended->requestor.restricted ? ops.table : NULL; op != NULL; op = op->hh.next) {
        if (op->waits_for_client && is_of_client(op, &ended->requestor)) {
            op__start_locked(op);
            return;
        }
    }
}

/* ---- losing permissions ---- */

void op_follow_requestor(struct op *op)
{
    pthread_mutex_lock(&ops.lock);
    op->follows_requestor = (op->requestor.fingerprint[0] != '\0' || op->requestor.account != NULL) && !op->local;
    if (op->follows_requestor) {
        op__timer_wake_locked(0);
    }
    pthread_mutex_unlock(&ops.lock);
}

static bool requestor_is_permitted_locked(const struct op *op)
{
    struct arena arena;
    arena_init(&arena);
    struct caller now = rpc_caller_now(&op->requestor, &arena);
    roles_apply(&now, RPC_ROLE_OPERATOR);
    const bool permitted = op__visible_locked(op, &now) && rpc_role_in(&now, op->project) >= RPC_ROLE_OPERATOR;
    arena_clear(&arena);
    return permitted;
}

/* Cancelling asks a member, which may not answer, so each operation has a thread for it. */
static void *cancel_main(void *ud)
{
    struct op *op = ud;
    log_info("operation.revoked", "operation=%s client=%s", op->uuid, op->requestor.username);
    (void)op__cancel(op);
    op__unref(op);
    return NULL;
}

int64_t op__requestors_check(int64_t now_ms)
{
    int64_t next_ms = INT64_MAX;
    pthread_mutex_lock(&ops.lock);
    for (struct op *op = ops.table; op != NULL; op = op->hh.next) {
        if (!op->follows_requestor || op_final(op)) {
            continue;
        }
        next_ms = now_ms + OPEN_CALLS_RECHECK_MS;
        /* The thread needs the lock before it can release its reference. If none starts, the next check tries again. */
        if (!requestor_is_permitted_locked(op) && background_start("revoke", cancel_main, op) == 0) {
            op__ref_locked(op);
            op->follows_requestor = false;
        }
    }
    pthread_mutex_unlock(&ops.lock);
    return next_ms;
}
