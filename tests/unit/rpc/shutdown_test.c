/* The end of the runtime while a cancelled call is still being completed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "proto/rpc/rpc.h"
#include <cmocka.h>
#include <stdatomic.h>
#include <unistd.h>

enum { DELAY_US = 200 * 1000 };

static atomic_bool ended;

static bool note_end(struct rpc_call *call, const ProtobufCMessage *message, void *ud)
{
    atomic_store(&ended, message == NULL);
    return true;
}

/* Like a queue thread that is preempted before it starts its next read. */
static void read_late(struct rpc_call *call, void *ud)
{
    usleep(DELAY_US);
    rpc_on_message(call, note_end, NULL);
}

static void shutdown_waits_for_callbacks(void **state)
{
    struct error err = ERROR_INIT;
    const struct rpc_options options = {.timeout_ms = -1, .wait_for_ready = true};
    registry_init();
    rpc_init();
    struct rpc_channel *channel = rpc_channel_unix("/nonexistent/covey-test.socket");
    struct rpc_call *call = rpc_open(channel, "covey.v1.Operations", "Connect", NULL, &options, &err);
    assert_non_null(call);
    rpc_call_on_done(call, read_late, NULL);
    rpc_cancel(call);
    rpc_call_unref(call);
    rpc_channel_unref(channel);
    rpc_shutdown();
    assert_true(atomic_load(&ended));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(shutdown_waits_for_callbacks)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
