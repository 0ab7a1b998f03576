/* The states of backends, and the rules that follow from them. */
#include "proto/rpc/codec.h"
#include "proto/rpc/registry.h"
#include "server/agent/network/firewall/filter_rules.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

#define LISTEN "198.51.100.1"
#define CHECKED "{\"healthcheck\":\"true\",\"healthcheck.failure_count\":\"2\",\"healthcheck.success_count\":\"2\"}"

static struct arena arena;
static struct backend_states states;
static Covey__V1__NetworkLoadBalancer *balancer;
static struct balancer_state *state;
static int64_t now_ms;

static void configure(const char *config)
{
    struct error err = ERROR_INIT;
    json_t *json = json_loads(
        arena_printf(
            &arena,
            "{\"listen_address\":\"" LISTEN "\",\"config\":%s,\"backends\":["
            "{\"name\":\"a\",\"target_address\":\"10.0.0.1\"},{\"name\":\"b\",\"target_address\":\"10.0.0.2\"},"
            "{\"name\":\"c\",\"target_address\":\"10.0.0.3\"}],\"ports\":[{\"protocol\":\"tcp\","
            "\"listen_port\":\"80-82\",\"target_backend\":[\"a\",\"b\",\"c\"]}]}",
            config),
        0, NULL);
    balancer = (void *)codec_from_json(&covey__v1__network_load_balancer__descriptor, json, &arena, &err);
    json_decref(json);
    assert_int_equal(balancer_check(balancer, NULL, NULL, &arena, &err), STATUS_OK);
    backend_states_update(&states, "net0", LISTEN, balancer, now_ms);
    state = backend_states_find(&states, "net0", LISTEN);
}

static struct backend *backend(int number)
{
    return backend_find(state, arena_printf(&arena, "tcp 10.0.0.%d 80", number));
}

static void probe(int number, bool answered)
{
    backend_begin_probe(state, backend(number));
    backend_end_probe(state, backend(number), answered, now_ms, now_ms);
}

/* The last digit of each target in the rules, with the share of the remaining connections that it takes. */
static const char *targets(void)
{
    struct buf chains = {0};
    const char *found = "";
    balancer_chains(balancer, state, NULL, &chains);
    for (const char *at = chains.data; (at = strstr(at, " dnat ip to 10.0.0.")) != NULL; at++) {
        const bool shares = at[-1] == '0';
        found = arena_printf(&arena, "%s%c/%c ", found, at[strlen(" dnat ip to 10.0.0.")], shares ? at[-3] : '1');
    }
    buf_free(&chains);
    return found;
}

static void start_online(const char *config)
{
    configure(config);
    for (int number = 1; number <= 3; number++) {
        probe(number, true);
    }
}

static void the_best_backends_share_the_connections(void **unused)
{
    configure("{}");
    assert_string_equal(targets(), "1/3 2/2 3/1 ");
    probe(1, false);
    assert_string_equal(targets(), "2/2 3/1 ");
    probe(3, true);
    assert_string_equal(targets(), "3/1 ");
    probe(2, false);
    backend_drain(&states, state, backend(3), 1000, now_ms);
    assert_string_equal(targets(), "3/1 "); /* It is the only one that still answers. */
    backend_release(&states, state, backend(3), now_ms);
    assert_string_equal(targets(), "1/3 2/2 3/1 ");
}

static void health_checks_count_results_in_a_row(void **unused)
{
    static const struct {
        bool answered;
        const char *status;
    } steps[] = {{false, "online"}, {true, "online"},   {false, "online"}, {false, "offline"},
                 {true, "offline"}, {false, "offline"}, {true, "offline"}, {true, "online"}};
    start_online(CHECKED);
    for (size_t i = 0; i < countof(steps); i++) {
        probe(1, steps[i].answered);
        assert_string_equal(backend_status(backend(1)), steps[i].status);
        assert_int_equal(backend(1)->due_ms, now_ms + 10000);
    }
}

static void without_health_checks_one_answer_ends_the_probes(void **unused)
{
    start_online("{}");
    assert_true(backend(1)->due_ms == INT64_MAX);
    backend_release(&states, state, backend(1), now_ms);
    probe(1, false);
    assert_int_equal(backend(1)->due_ms, now_ms + 100);
    now_ms += 3600 * INT64_C(1000);
    probe(1, false);
    assert_int_equal(backend(1)->due_ms, now_ms + 10000);
    configure(CHECKED);
    assert_int_equal(backend(2)->due_ms, now_ms);
    assert_string_equal(targets(), "2/2 3/1 ");
}

static void draining_ends_without_a_release(void **unused)
{
    start_online(CHECKED);
    const uint64_t serial = backend(1)->serial;
    backend_drain(&states, state, backend(1), 60000, now_ms);
    backend_drain(&states, state, backend(2), 60000, now_ms);
    assert_true(backend(1)->serial != serial);
    probe(1, true);
    probe(2, false);
    probe(2, false);
    assert_string_equal(backend_status(backend(2)), "draining");
    assert_string_equal(targets(), "3/1 ");
    probe(2, false);
    probe(2, true);
    assert_string_equal(targets(), "2/2 3/1 ");
    now_ms += 60000;
    probe(1, true);
    assert_string_equal(targets(), "1/3 2/2 3/1 ");
}

static void a_new_leader_ends_only_the_drains_of_earlier_ones(void **unused)
{
    start_online(CHECKED);
    for (int i = 1; i <= 3; i++) {
        backend_drain(&states, state, backend(i), 60000, now_ms);
        backend(i)->held_term = (uint64_t)i - 1;
    }
    backend_states_end_stale_drains(&states, 2);
    for (int i = 1; i <= 3; i++) {
        probe(i, true);
    }
    assert_string_equal(targets(), "2/1 ");
}

static void a_backend_that_comes_up_during_its_stop_stays_out(void **unused)
{
    start_online("{}");
    backend_release(&states, state, backend(1), now_ms);
    backend_drain(&states, state, backend(1), 60000, now_ms);
    probe(1, true);
    assert_string_equal(targets(), "2/2 3/1 ");
    backend_release(&states, state, backend(1), now_ms);
    probe(1, true);
    assert_string_equal(targets(), "1/3 2/2 3/1 ");
}

static void a_restart_keeps_stopped_backends_out(void **unused)
{
    start_online("{}");
    backend_release(&states, state, backend(2), now_ms);
    json_t *saved = backend_states_save(&states);
    backend_states_clear(&states);
    configure("{}");
    backend_states_restore(&states, saved, now_ms);
    json_decref(saved);
    assert_string_equal(targets(), "1/2 3/1 ");
}

static int tear_down(void **unused)
{
    backend_states_clear(&states);
    arena_clear(&arena);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(the_best_backends_share_the_connections, tear_down),
        cmocka_unit_test_teardown(health_checks_count_results_in_a_row, tear_down),
        cmocka_unit_test_teardown(without_health_checks_one_answer_ends_the_probes, tear_down),
        cmocka_unit_test_teardown(draining_ends_without_a_release, tear_down),
        cmocka_unit_test_teardown(a_new_leader_ends_only_the_drains_of_earlier_ones, tear_down),
        cmocka_unit_test_teardown(a_backend_that_comes_up_during_its_stop_stays_out, tear_down),
        cmocka_unit_test_teardown(a_restart_keeps_stopped_backends_out, tear_down)};
    registry_init();
    arena_init(&arena);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
