/* Fair admission of restricted clients. The limit is checked against the time that has really passed. */
#include "world.h"

#include "proto/rpc/turns.h"

static atomic_int succeeded, failed;

static void count_result(int status, const ProtobufCMessage *response, const struct error *err, void *ud)
{
    atomic_fetch_add(status == STATUS_OK ? &succeeded : &failed, 1);
}

static struct rpc_unary *start_create(struct rpc_channel *channel)
{
    Covey__V1__CreateProfileRequest request = COVEY__V1__CREATE_PROFILE_REQUEST__INIT;
    request.project = "default";
    request.name = "x";
    const struct method *method = registry_method_by_name("covey.v1.Profiles", "CreateProfile");
    return rpc_unary_start(channel, method, &request.base, NULL, count_result, NULL);
}

static void finish_kept(void)
{
    for (int i = 0; i < atomic_load(&w.kept_count); i++) {
        WAIT_FOR(w.kept[i] != NULL);
        rpc_settle(w.kept[i], NULL, STATUS_OK, NULL);
        w.kept[i] = NULL;
    }
}

static int reset(void **state)
{
    atomic_store(&succeeded, 0);
    atomic_store(&failed, 0);
    atomic_store(&w.kept_count, 0);
    atomic_store(&w.keep, 0);
    atomic_store(&w.create_ms, 0);
    return 0;
}

/* Calls that never end start a few at a time, and other callers are served meanwhile. */
static void slow_calls_take_turns(void **state)
{
    struct error err = ERROR_INIT;
    struct rpc_channel *client = world_tls(&w.client_id);
    const int64_t turns = (int64_t)TURNS_PER_QUEUE * rpc__queue_count(), began_ms = time_mono_ms();
    atomic_store(&w.keep, KEPT_MAX);
    for (int i = 0; i < KEPT_MAX; i++) {
        rpc_unary_free(start_create(client));
    }
    for (int running = 0; running < KEPT_MAX;) {
        WAIT_FOR(atomic_load(&w.kept_count) > running);
        running = atomic_load(&w.kept_count);
        assert_true(running <= turns * (1 + (time_mono_ms() - began_ms) / TURN_MS_MAX));
        OK(get(w.to_local, "x", NULL, NULL, &err));
    }
    finish_kept();
    WAIT_FOR(atomic_load(&succeeded) == KEPT_MAX);
    rpc_channel_unref(client);
}

/* If turns only expired, these calls would need much longer than WAIT_MS_MAX. */
static void ended_calls_pass_their_turn_on(void **state)
{
    enum { CALLS = 1000 };
    struct rpc_channel *client = world_tls(&w.client_id);
    for (int i = 0; i < CALLS; i++) {
        rpc_unary_free(start_create(client));
    }
    for (int seen = 0; seen < CALLS; seen += CALLS / 4) {
        WAIT_FOR(atomic_load(&succeeded) >= seen + CALLS / 4);
    }
    rpc_channel_unref(client);
}

/* The calls that remain after FLOOD_MS are each followed by a rest. A slow host only adds to the time. */
static void flood_rests_while_others_are_served(void **state)
{
    enum { CALL_MS = 20, RESTS = 25, ROUNDS = FLOOD_MS / CALL_MS + RESTS + 1 };
    struct error err = ERROR_INIT;
    struct rpc_channel *client = world_tls(&w.client_id);
    const int calls = ROUNDS * TURNS_PER_QUEUE * (int)rpc__queue_count();
    const int64_t began_ms = time_mono_ms();
    atomic_store(&w.create_ms, CALL_MS);
    for (int i = 0; i < calls; i++) {
        rpc_unary_free(start_create(client));
    }
    for (int seen = 0; seen < calls; seen = atomic_load(&succeeded)) {
        OK(get(w.to_local, "x", NULL, NULL, &err));
        WAIT_FOR(atomic_load(&succeeded) > seen);
    }
    assert_true(time_mono_ms() - began_ms >= FLOOD_MS + RESTS * REST_FACTOR * CALL_MS);
    rpc_channel_unref(client);
}

/* A call that the daemon makes for a running call must overtake the client's queue. */
static void nested_calls_take_no_turn(void **state)
{
    struct error err = ERROR_INIT;
    struct rpc_channel *client = world_tls(&w.client_id);
    atomic_store(&w.keep, KEPT_MAX);
    for (int i = 0; i < KEPT_MAX; i++) {
        rpc_unary_free(start_create(client));
    }
    WAIT_FOR(atomic_load(&w.kept_count) >= TURNS_PER_QUEUE * (int)rpc__queue_count() && w.kept[0] != NULL);
    const struct rpc_options nested = {.on_behalf_of = w.kept[0]};
    OK(get(w.to_local, "x", &nested, NULL, &err));
    const int started = atomic_load(&w.kept_count);
    WAIT_FOR(atomic_load(&w.kept_count) == KEPT_MAX);
    finish_kept();
    WAIT_FOR(atomic_load(&succeeded) == KEPT_MAX);
    rpc_channel_unref(client);
    assert_true(started < KEPT_MAX);
}

static void cancelled_calls_leave_the_queue(void **state)
{
    struct error err = ERROR_INIT;
    struct rpc_channel *client = world_tls(&w.client_id);
    struct rpc_unary *calls[KEPT_MAX];
    const int turns = TURNS_PER_QUEUE * (int)rpc__queue_count();
    atomic_store(&w.keep, turns);
    for (int i = 0; i < KEPT_MAX; i++) {
        calls[i] = start_create(client);
        WAIT_FOR(i >= turns || atomic_load(&w.kept_count) > i);
    }
    for (int i = 0; i < KEPT_MAX; i++) {
        rpc_unary_cancel(calls[i]);
        rpc_unary_free(calls[i]);
    }
    WAIT_FOR(atomic_load(&succeeded) + atomic_load(&failed) == KEPT_MAX);
    OK(get(client, "x", NULL, NULL, &err));
    finish_kept();
    rpc_channel_unref(client);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(slow_calls_take_turns, reset),
        cmocka_unit_test_setup(ended_calls_pass_their_turn_on, reset),
        cmocka_unit_test_setup(flood_rests_while_others_are_served, reset),
        cmocka_unit_test_setup(nested_calls_take_no_turn, reset),
        cmocka_unit_test_setup(cancelled_calls_leave_the_queue, reset),
    };
    return cmocka_run_group_tests(tests, world_setup, world_teardown);
}
