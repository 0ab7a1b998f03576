/* Warnings that must outlast the daemon of the member that raises them. The leader stores only changes. */
#include "warnings.h"

#include "covey/internal/v1/warnings.rpc.h"
#include "publish.h"
#include <stdcountof.h>
#include <string.h>

enum { REPORT_MS = 10000 };

struct warning_state {
    struct warning warning;
    bool active;
};

int warnings_report(struct daemon *daemon, const struct warning *warning, struct error *err)
{
    Covey__Internal__V1__ReportWarningRequest request = COVEY__INTERNAL__V1__REPORT_WARNING_REQUEST__INIT;
    request.kind = warning->kind;
    request.member = daemon_id(daemon);
    request.message = (char *)(uintptr_t)warning->message;
    request.project = (char *)(uintptr_t)(warning->project != NULL ? warning->project : "");
    request.entity = (char *)(uintptr_t)(warning->entity_url != NULL ? warning->entity_url : "");
    request.advice = warning->advice;
    request.culprit = (char *)(warning->culprit != NULL ? warning->culprit : "");
    struct rpc_channel *self = member_channel(daemon, request.member, err);
    if (self == NULL) {
        return err->code;
    }
    struct arena arena;
    ProtobufCMessage *answer = NULL;
    struct rpc_options options = {.timeout_ms = REPORT_MS};
    arena_init(&arena);
    int status = rpc_unary(self, "covey.internal.v1.Warnings", "Report", &request.base, &answer, &arena, &options, err);
    arena_clear(&arena);
    rpc_channel_unref(self);
    return status;
}

static int read_active(struct sql *sql, void *ud, struct error *err)
{
    struct warning_state *in = ud;
    return warning_active(sql, &in->warning, &in->active, err);
}

static int report_warning(struct rpc_call *call, const Covey__Internal__V1__ReportWarningRequest *request,
                          Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct warning_state in = {.warning = {.kind = (enum warning_kind)request->kind,
                                           .member = request->member,
                                           .project = request->project[0] != '\0' ? request->project : NULL,
                                           .entity_url = request->entity[0] != '\0' ? request->entity : NULL,
                                           .advice = request->advice,
                                           .culprit = str_empty(request->culprit) ? NULL : request->culprit,
                                           .message = request->message}};
    if (condition_kind(in.warning.kind) == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "kind: no warning has the number %lld",
                         (long long)request->kind);
    }
    int status = daemon_read(ud, DB_LINEARIZABLE, read_active, &in, NULL, err);
    if (status == STATUS_OK && in.active != (request->message[0] != '\0')) {
        in.active ? warnings_resolve(ud, &in.warning) : warnings_raise(ud, &in.warning);
    }
    return status;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Internal_Warnings, Report, report_warning),
    RPC_METHOD(Internal_Warnings, Publish, conditions_receive),
};

void warnings_report_bind(struct daemon *daemon)
{
    rpc_bind("covey.internal.v1.Warnings", bindings, countof(bindings), daemon);
}
