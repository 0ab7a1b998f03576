/* See job_owner.h. */
#include "job_owner.h"

#include "job_interrupts.h"
#include "operations_private.h"
#include "proto/core/hint.h"
#include "proto/rpc/account.h"
#include "proto/rpc/served_call.h"
#include "server/model/refusals.h"
#include <inttypes.h>
#include <stdio.h>

static thread_local struct op *thread_op;

void job_owner_set_operation(struct op *op)
{
    if (thread_op != NULL) {
        job__disown(thread_op);
    }
    thread_op = op;
}

static void set_caller(struct job_owner *owner, const struct caller *caller)
{
    if (caller->protocol[0] != '\0' && !str_eq(caller->protocol, "cluster")) {
        snprintf(owner->caller, sizeof owner->caller, "%s", caller_name(caller));
    }
}

void job_owner_of_thread(struct job_owner *out)
{
    const struct rpc_call *call = rpc_served_call();
    *out = (struct job_owner){.op = thread_op};
    if (thread_op != NULL) {
        snprintf(out->operation, sizeof out->operation, "%s", thread_op->uuid);
        snprintf(out->project, sizeof out->project, "%s", thread_op->project);
        out->description = thread_op->kind->description;
        set_caller(out, &thread_op->requestor);
    } else if (call != NULL) {
        out->description = rpc_call_method(call)->name;
        set_caller(out, rpc_caller(call));
    }
}

enum disclosure { SHOW_NOTHING, SHOW_ID, SHOW_ALL };

/* Everybody who sees a project can read the errors of its operations. Such an error therefore has at most the ID of
 * another project's operation, even if an administrator has made the request. */
static enum disclosure disclosure_of(const struct job_owner *blocker)
{
    const struct rpc_call *call = rpc_served_call();
    if (thread_op == NULL) {
        return call != NULL && op__project_visible(rpc_caller(call), blocker->project) ? SHOW_ALL : SHOW_NOTHING;
    }
    if (thread_op->project[0] == '\0' || str_eq(thread_op->project, blocker->project)) {
        return SHOW_ALL;
    }
    return thread_op->requestor.restricted ? SHOW_NOTHING : SHOW_ID;
}

void job_owner_explain(const struct job_owner *blocker, bool is_running, int64_t age_ms, struct error *err)
{
    const enum disclosure shown = disclosure_of(blocker);
    const char *verb = is_running ? "has held it" : "has been waiting for it";
    const int64_t age_s = age_ms / 1000;
    char caller[JOB_OWNER_TEXT_MAX + sizeof " of "] = "";
    if (shown == SHOW_ALL && blocker->caller[0] != '\0') {
        snprintf(caller, sizeof caller, " of %s", blocker->caller);
    }
    if (blocker->description == NULL) {
        error_hint(err, "the server's background work %s for %" PRId64 " s", verb, age_s);
    } else if (shown == SHOW_NOTHING) {
        error_hint(err, "another request %s for %" PRId64 " s", verb, age_s);
    } else if (blocker->operation[0] == '\0') {
        error_hint(err, "a call%s to %s %s for %" PRId64 " s", caller, blocker->description, verb, age_s);
    } else if (blocker->may_cancel) {
        error_hint(err, "operation %s%s %s for %" PRId64 " s", blocker->operation, caller, verb, age_s);
        error_advise(err, REMEDY(OPERATION_DELETE, .name = blocker->operation), "cancel that with {}");
    } else {
        error_hint(err, "operation %s%s %s for %" PRId64 " s, and cannot be cancelled", blocker->operation, caller,
                   verb, age_s);
    }
}
