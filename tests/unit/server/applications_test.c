/* The pure rules of applications: names, commands, restart delays, health and subpaths. */
#include "server/agent/application/health_check.h"
#include "server/model/devices/volume_source.h"
#include "server/model/instances/oci_rules.h"
#include "server/services/instances/run/restart_delay.h"

#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>
#include <stdcountof.h>

#define DIGEST "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

static void references(void **state)
{
    static const char *const invalid[] = {"", "App", "a/../b", "a//b", "a:", "a:-1", "a:1/2", "a@sha256:12", "a?b"};
    struct oci_reference found;
    assert_int_equal(oci_reference_parse("demo/app", &found, ERROR_IGNORED), STATUS_OK);
    assert_string_equal(found.tag, "latest");
    assert_int_equal(oci_reference_parse("app:1.2@" DIGEST, &found, ERROR_IGNORED), STATUS_OK);
    assert_string_equal(found.repository, "app");
    assert_string_equal(found.digest, DIGEST);
    for (size_t i = 0; i < countof(invalid); i++) {
        assert_int_equal(oci_reference_parse(invalid[i], &found, ERROR_IGNORED), STATUS_INVALID_ARGUMENT);
    }
}

static void registries(void **state)
{
    struct arena arena;
    struct oci_registry found;
    arena_init(&arena);
    assert_int_equal(oci_registry_parse("https://me:p@s%2Fs@host.test:5000/team/", &arena, &found, ERROR_IGNORED),
                     STATUS_OK);
    assert_string_equal(found.credentials, "me:p@s/s");
    assert_string_equal(found.url, "https://host.test:5000/team");
    assert_string_equal(found.prefix, "team");
    assert_int_not_equal(oci_registry_parse("http://host.test", &arena, &found, ERROR_IGNORED), STATUS_OK);
    assert_int_not_equal(oci_registry_parse("https://me:a%0Ab@host.test", &arena, &found, ERROR_IGNORED), STATUS_OK);
    arena_clear(&arena);
}

static void commands_and_values(void **state)
{
    json_t *words = json_pack("[s, s, s, s, s]", "sh", "", "it's", "a \"b\" \\ $c", "x\ny"), *again = NULL;
    char *line = command_join(words, 0);
    int64_t ms = 0;
    assert_int_equal(command_split(line, &again, ERROR_IGNORED), STATUS_OK);
    assert_true(json_equal(words, again));
    free(line);
    json_decref(again);
    json_decref(words);
    assert_true(duration_parse("1m30s500ms", &ms) && ms == 90500);
    assert_false(duration_parse("25h", &ms) || duration_parse("5", &ms) || duration_parse("", &ms));
    assert_int_equal(signal_parse("quit"), SIGQUIT);
    assert_int_equal(signal_parse("SIGRTMIN+3"), SIGRTMIN + 3);
    assert_int_equal(signal_parse("SIGNONE"), 0);
}

static void restart_delays_grow_and_reset(void **state)
{
    int64_t now_ms = 1, run = 0;
    for (int64_t expected_ms = RESTART_DELAY_MS_MIN; run < 20; run++) {
        assert_int_equal(restart_delay_left_ms(1, run, now_ms), expected_ms);
        assert_int_equal(restart_delay_loops(1, &run, now_ms), expected_ms >= RESTART_LOOP_MS);
        assert_false(restart_delay_loops(1, &(int64_t){run + 1}, now_ms)); /* a user has started it */
        now_ms += expected_ms;
        restart_delay_prune(now_ms);
        assert_int_equal(restart_delay_left_ms(1, run, now_ms), 0);
        expected_ms = 2 * expected_ms < RESTART_DELAY_MS_MAX ? 2 * expected_ms : RESTART_DELAY_MS_MAX;
    }
    assert_true(restart_delay_loops(1, &run, now_ms + RESTART_STABLE_MS - 1));
    assert_false(restart_delay_loops(1, &run, now_ms + RESTART_STABLE_MS));
    assert_int_equal(restart_delay_left_ms(1, run, now_ms + RESTART_STABLE_MS), RESTART_DELAY_MS_MIN);
    restart_delay_prune(INT64_MAX);
}

static void health_follows_the_results(void **state)
{
    json_t *settings =
        json_pack("{s:i, s:i, s:i, s:i}", "retries", 2, "start_period", 1000, "start_interval", 200, "interval", 900);
    struct health health = {0};
    for (int i = 0; i < 5; i++) {
        health_apply(&health, settings, false, 999);
    }
    assert_int_equal(health_pause_ms(&health, settings, 999), 200);
    health_apply(&health, settings, false, 1000);
    assert_int_equal(health.state, HEALTH_STARTING);
    health_apply(&health, settings, false, 1001);
    assert_int_equal(health.state, HEALTH_UNHEALTHY);
    health_apply(&health, settings, true, 1002);
    health_apply(&health, settings, false, 1003);
    assert_int_equal(health.state, HEALTH_HEALTHY);
    assert_int_equal(health_pause_ms(&health, settings, 1003), 900);
    json_decref(settings);
}

static void subpaths(void **state)
{
    assert_true(volume_source_names("data", "data") && volume_source_names("data/a", "data"));
    assert_false(volume_source_names("data-2/a", "data") || volume_source_names(NULL, "data"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(references),
        cmocka_unit_test(registries),
        cmocka_unit_test(commands_and_values),
        cmocka_unit_test(restart_delays_grow_and_reset),
        cmocka_unit_test(health_follows_the_results),
        cmocka_unit_test(subpaths),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
