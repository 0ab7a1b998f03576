/* The answers of qemu-guest-agent: how they are found among other bytes, and what is kept of them. */
#include "server/helpers/machine/control.h"
#include "server/helpers/machine/guest_reports.h"
#include "server/helpers/machine/qemu_agent_input.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define GREETING QEMU_AGENT_DELIMITER "{\"return\": 7}\n"

struct reading {
    struct qemu_agent_input input;
    json_t *result;
    struct error err;
};

static enum qemu_agent_step feed(struct reading *reading, const char *text)
{
    reading->input.number = 7;
    return qemu_agent_input__add(&reading->input, text, strlen(text), &reading->result, &reading->err);
}

static void clear(struct reading *reading)
{
    buf_free(&reading->input.line);
    json_decref(reading->result);
}

static void answers_to_earlier_commands_are_skipped(void **state)
{
    struct reading reading = {0};
    assert_int_equal(feed(&reading, "3}\n{\"return\": 7}\n" QEMU_AGENT_DELIMITER "{\"return\": 6}\n{\"return\": 2}\n"),
                     QEMU_AGENT_INCOMPLETE);
    assert_int_equal(feed(&reading, QEMU_AGENT_DELIMITER "{\"ret" QEMU_AGENT_DELIMITER "{\"return\""),
                     QEMU_AGENT_INCOMPLETE);
    assert_int_equal(feed(&reading, ": 7}\n{\"return\": 5}\n"), QEMU_AGENT_SYNCHRONIZED);
    assert_int_equal(feed(&reading, "{\"return\":"), QEMU_AGENT_INCOMPLETE);
    assert_int_equal(feed(&reading, " 1}\r\n"), QEMU_AGENT_ANSWERED);
    assert_int_equal(json_integer_value(reading.result), 1);
    clear(&reading);
}

static void errors_lose_their_control_characters(void **state)
{
    struct reading reading = {0};
    feed(&reading, GREETING);
    assert_int_equal(feed(&reading, "{\"error\": {\"desc\": \"no\\u001b[2J\"}}\n"), QEMU_AGENT_ANSWERED);
    assert_null(reading.result);
    assert_int_equal(reading.err.code, STATUS_FAILED_PRECONDITION);
    assert_string_equal(reading.err.text, "qemu-guest-agent: no?[2J");
    clear(&reading);
}

static void endless_input_takes_limited_memory(void **state)
{
    struct reading reading = {0};
    char piece[1024] = QEMU_AGENT_DELIMITER;
    memset(piece + 1, '[', sizeof piece - 2);
    assert_int_equal(feed(&reading, piece), QEMU_AGENT_INCOMPLETE);
    assert_true(reading.input.line.len < 256);
    assert_int_equal(feed(&reading, GREETING), QEMU_AGENT_SYNCHRONIZED);
    while (feed(&reading, piece + 1) == QEMU_AGENT_INCOMPLETE) {
        assert_true(reading.input.line.len <= QEMU_AGENT_ANSWER_BYTES_MAX);
    }
    assert_int_equal(reading.err.code, STATUS_INTERNAL);
    clear(&reading);
}

static void interfaces_keep_only_valid_values(void **state)
{
    json_t *answer = json_loads(
        "[{\"name\": \"Loopback Pseudo-Interface 1\", \"ip-addresses\": [{\"ip-address\": \"::1\", \"prefix\": 128}]},"
        " {\"name\": \"bad\\n\"}, {\"name\": 1}, 2,"
        " {\"name\": \"eth0\", \"hardware-address\": \"00:16:3e:00:00:01\", \"statistics\": {\"rx-bytes\": 9,"
        " \"tx-bytes\": -1}, \"ip-addresses\": [{\"ip-address\": \"10.0.0.2\", \"prefix\": -1},"
        " {\"ip-address\": \"fe80::2%6\", \"prefix\": 64}, {\"ip-address\": \"<b>\"}]}]",
        0, NULL);
    json_t *report = guest_reports__qemu_state(answer);
    const json_t *network = json_object_get(report, "network"), *eth0 = json_object_get(network, "eth0");
    char *addresses = json_dumps(json_object_get(eth0, "addresses"), JSON_COMPACT);
    assert_int_equal(json_object_size(network), 2);
    assert_string_equal(
        json_string_value(json_object_get(json_object_get(network, "Loopback Pseudo-Interface 1"), "type")),
        "loopback");
    assert_string_equal(addresses,
                        "[{\"family\":\"inet\",\"address\":\"10.0.0.2\",\"netmask\":\"32\",\"scope\":\"global\"},"
                        "{\"family\":\"inet6\",\"address\":\"fe80::2\",\"netmask\":\"64\",\"scope\":\"link\"}]");
    assert_int_equal(json_integer_value(json_object_get(json_object_get(eth0, "counters"), "bytes_received")), 9);
    assert_int_equal(json_integer_value(json_object_get(json_object_get(eth0, "counters"), "bytes_sent")), 0);
    free(addresses);
    json_decref(report);
    json_decref(answer);
}

static void the_daemon_can_receive_the_state_of_any_answer(void **state)
{
    json_t *answer = json_array();
    for (int i = 0; i < 8000; i++) {
        json_array_append_new(answer,
                              json_pack("{s:o, s:[{s:s}, {s:s}, {s:s}, {s:s}, {s:s}]}", "name",
                                        json_sprintf("%064d", i), "ip-addresses", "ip-address", "::", "ip-address",
                                        "::", "ip-address", "::", "ip-address", "::", "ip-address", "::"));
    }
    json_t *report = guest_reports__qemu_state(answer);
    assert_true(json_dumpb(report, NULL, 0, JSON_COMPACT) <= CONTROL_BYTES_MAX);
    json_decref(report);
    json_decref(answer);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(answers_to_earlier_commands_are_skipped),
        cmocka_unit_test(errors_lose_their_control_characters),
        cmocka_unit_test(endless_input_takes_limited_memory),
        cmocka_unit_test(interfaces_keep_only_valid_values),
        cmocka_unit_test(the_daemon_can_receive_the_state_of_any_answer),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
