/* covey.internal.v1.Background: lets an administrator or a test wait for this member's background tasks. */
#include "covey/internal/v1/background.rpc.h"
#include "server/cluster/noun.h"
#include "server/core/base/background_task.h"
#include <stdcountof.h>

enum { WAIT_MS_MAX = 120 * 1000 };

static int wait_for_tasks(struct rpc_call *call, const Covey__Internal__V1__WaitForBackgroundRequest *request,
                          Covey__V1__Empty **response, struct error *err, void *ud)
{
    if (request->timeout_ms < 0 || request->timeout_ms > WAIT_MS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "timeout_ms: must be between 0 and %d", WAIT_MS_MAX);
    }
    return background_tasks_wait(request->task, request->timeout_ms, err);
}

static void bind_service(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_Background, Wait, wait_for_tasks)};
    rpc_bind("covey.internal.v1.Background", bindings, countof(bindings), NULL);
}

const struct noun background_noun = {.bind = bind_service};
