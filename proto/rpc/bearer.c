/* See bearer.h. A token is usually verified on the queue thread. If the verifier must ask the provider, the call waits
 * on a thread for long calls, so that a provider that hangs delays no other caller. */
#include "bearer.h"

#include "rpc_private.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

static const struct bearer_verifier *the_verifier;
static atomic_uint waits;

void bearer_set_verifier(const struct bearer_verifier *verifier)
{
    the_verifier = verifier;
}

const char *const *bearer_challenge(struct arena *arena)
{
    static const char *const none[] = {NULL};
    return the_verifier != NULL ? the_verifier->challenge(arena) : none;
}

const char *bearer_token(const char *header)
{
    static const char scheme[] = "Bearer";
    if (header == NULL || strncasecmp(header, scheme, sizeof scheme - 1) != 0) {
        return NULL;
    }
    const char *rest = header + sizeof scheme - 1;
    return *rest == '\0' || *rest == ' ' ? rest + strspn(rest, " ") : NULL;
}

static int authenticate(struct rpc_call *call, bool may_wait, struct error *err)
{
    if (call->caller.class != CALLER_NONE || the_verifier == NULL) {
        return STATUS_OK;
    }
    const char *token = bearer_token(rpc_metadata(call, "authorization"));
    const struct account *account = NULL;
    const int status = token != NULL ? the_verifier->verify(token, may_wait, &call->arena, &account, err) : STATUS_OK;
    if (status != STATUS_OK || account == NULL) {
        return status;
    }
    struct caller *caller = &call->caller;
    caller->account = account;
    caller->fingerprint[0] = '\0'; /* an untrusted certificate has no part in the identity */
    caller->cert_pem = NULL;
    caller->arena = &call->arena;
    snprintf(caller->protocol, sizeof caller->protocol, ACCOUNT_PROTOCOL);
    snprintf(caller->username, sizeof caller->username, "%s", account->id);
    rpc__policy.classify(rpc__policy.ud, caller);
    return STATUS_OK;
}

static void run_wait(struct task *task)
{
    struct rpc_call *call = CALL_OF(task, task);
    struct error err = ERROR_INIT;
    const int status = authenticate(call, true, &err);
    atomic_fetch_sub(&waits, 1);
    if (status == STATUS_OK) {
        server__accept(call);
    } else {
        server__fail(call, status, &err);
    }
}

static void start_wait(struct rpc_call *call)
{
    call__watch_end(call);
    call->task.run = run_wait;
    if (atomic_fetch_add(&waits, 1) >= BEARER_WAITS_MAX || !pool__submit(rpc__pool_long, &call->task)) {
        struct error err = ERROR_INIT;
        atomic_fetch_sub(&waits, 1);
        error_because(&err, CAUSE_OVERLOADED, STATUS_UNAVAILABLE,
                      "Too many requests are waiting for the OIDC provider");
        server__fail(call, (int)err.code, &err);
    }
}

bool bearer__take(struct rpc_call *call)
{
    struct error err = ERROR_INIT;
    const int status = authenticate(call, false, &err);
    if (status == RPC_LATER && call->bunch != NULL) {
        call_batch__send_back(call); /* the other calls of its batch must not wait */
    } else if (status == RPC_LATER) {
        start_wait(call);
    } else if (status != STATUS_OK) {
        server__fail(call, status, &err);
    }
    return status != STATUS_OK;
}

void bearer__challenge_to_md(struct md_list *list)
{
    struct arena arena;
    arena_init(&arena);
    for (const char *const *header = bearer_challenge(&arena); *header != NULL; header += 2) {
        covey_assert(md_add(list, header[0], header[1])); /* the values were validated when they were set */
    }
    arena_clear(&arena);
}
