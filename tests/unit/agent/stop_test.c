/* The agent stops while the handler of a cancelled call still runs. */
#include "world.h"

#include <stdcountof.h>

enum { LINGER_US = 500 * 1000 };

static atomic_bool began, ended;

static int linger(struct rpc_call *call, const ProtobufCMessage *request, ProtobufCMessage **response,
                  struct error *err, void *ud)
{
    atomic_store(&began, true);
    WAIT_FOR(rpc_call_cancelled(call));
    usleep(LINGER_US);
    atomic_store(&ended, true);
    return error_set(err, STATUS_CANCELLED, "the call was cancelled");
}

static void ignore_result(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
}

static void stop_waits_for_handlers(void **state)
{
    static const struct rpc_binding bindings[] = {{"GetHostState", linger}};
    const struct rpc_options options = {.timeout_ms = -1, .wait_for_ready = true};
    NEEDS_ROOT();
    rpc_bind(AGENT, bindings, countof(bindings), NULL);
    const struct method *method = registry_method_by_name(AGENT, "GetHostState");
    struct rpc_unary *call = rpc_unary_start(w.channel, method, NULL, &options, ignore_result, NULL);
    WAIT_FOR(atomic_load(&began));
    rpc_unary_cancel(call);
    rpc_unary_free(call);
    world_down();
    assert_true(atomic_load(&ended));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(stop_waits_for_handlers)};
    return cmocka_run_group_tests(tests, world_setup, world_teardown);
}
