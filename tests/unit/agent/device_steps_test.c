/* A device that keeps failing holds up no other, and interrupts its former self only three times. */
#include "server/agent/devices/device_parts.h"
#include "server/agent/devices/device_steps.h"
#include "server/agent/system/host_context.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

enum { ATTEMPTS = 6 };

static char directory[] = "/tmp/covey-retry-XXXXXX";
static struct host host = {.state_dir = directory};
static const struct part_owner owner = {.host = &host, .key = "c1"};
static struct arena arena;
static int interruptions;
static bool is_repaired;
static json_t *ports; /* that attached parts have taken */

static int attach(const struct part_owner *unused, const json_t *part, struct error *err)
{
    const char *port = part_text(part, "port");
    if ((str_prefix(port, "bad") && !is_repaired) || json_object_get(ports, port) != NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "broken");
    }
    json_object_set_new(ports, port, json_true());
    return STATUS_OK;
}

static int detach(const struct part_owner *unused, const json_t *part, struct error *err)
{
    interruptions++;
    json_object_del(ports, part_text(part, "port"));
    return STATUS_OK;
}

/* `devices` is a JSON object that gives each device its port. */
static struct item_failures change_to(json_t *record, const char *devices)
{
    json_auto_t *options = json_loads(devices, 0, NULL);
    json_auto_t *wanted = json_array();
    const char *name = NULL;
    json_t *port = NULL;
    json_object_foreach(options, name, port)
    {
        json_array_append_new(wanted, json_pack("{s:s, s:s, s:O}", "device", name, "kind", "test", "port", port));
    }
    struct device_steps steps = {
        .owner = &owner, .record = record, .wanted = wanted, .options = options, .arena = &arena};
    device_steps__each(&steps);
    return steps.failures;
}

static json_t *new_record(const char *devices)
{
    json_t *record = json_pack("{s:[], s:[]}", "started", "now");
    json_object_clear(ports);
    is_repaired = false;
    assert_int_equal(change_to(record, devices).count, 0);
    interruptions = 0;
    return record;
}

static const char *port_of(const json_t *record, const char *device)
{
    return part_text(devices__now(&(struct device_view){.now = json_object_get(record, "now")}, device, "test"),
                     "port");
}

static const char *fail_repeatedly(json_t *record, const char *devices, const char *device)
{
    struct item_failures failures = {0};
    for (int i = 0; i < ATTEMPTS; i++) {
        failures = change_to(record, devices);
        assert_int_equal(failures.count, 1);
        assert_string_equal(failures.items[0].name, device);
        assert_non_null(strstr(failures.items[0].why.text, "broken"));
    }
    return failures.items[0].why.text;
}

static void interruptions_end_until_the_device_changes(void **state)
{
    json_auto_t *record = new_record("{\"web\": \"old\"}");
    assert_non_null(strstr(fail_repeatedly(record, "{\"web\": \"bad1\"}", "web"), "covey has stopped trying"));
    assert_int_equal(interruptions, 3);
    assert_string_equal(port_of(record, "web"), "old");

    fail_repeatedly(record, "{\"web\": \"bad1\", \"other\": \"1\"}", "web");
    assert_int_equal(interruptions, 3);
    assert_string_equal(port_of(record, "other"), "1");

    fail_repeatedly(record, "{\"web\": \"bad2\", \"other\": \"1\"}", "web");
    assert_int_equal(interruptions, 6);
    assert_int_equal(change_to(record, "{\"web\": \"good\"}").count, 0);
    assert_string_equal(port_of(record, "web"), "good");
}

static void an_addition_is_tried_until_it_succeeds(void **state)
{
    static const char wanted[] = "{\"old\": \"1\", \"web\": \"bad\"}";
    json_auto_t *record = new_record("{\"old\": \"1\"}");
    assert_null(strstr(fail_repeatedly(record, wanted, "web"), "stopped trying"));
    is_repaired = true;
    assert_int_equal(change_to(record, wanted).count, 0);
    assert_int_equal(interruptions, 0);
}

static void a_failure_holds_up_no_removal_or_exchange(void **state)
{
    json_auto_t *record = new_record("{\"a\": \"1\", \"b\": \"2\", \"gone\": \"3\"}");
    fail_repeatedly(record, "{\"web\": \"bad\", \"heir\": \"3\", \"a\": \"2\", \"b\": \"1\"}", "web");
    assert_string_equal(port_of(record, "a"), "2");
    assert_string_equal(port_of(record, "b"), "1");
    assert_string_equal(port_of(record, "heir"), "3");
    assert_string_equal(port_of(record, "gone"), "");
}

static int set_up(void **state)
{
    static const struct part_kind kind = {.name = "test", .attach = attach, .detach = detach};
    static const struct part_kind *const kinds[] = {&kind, NULL};
    parts__register(kinds);
    arena_init(&arena);
    ports = json_object();
    assert_non_null(mkdtemp(directory));
    char *path = runtime_directory(&host, owner.key);
    const int status = dir_make(path, 0700, ERROR_IGNORED);
    free(path);
    return status;
}

static int tear_down(void **state)
{
    arena_clear(&arena);
    json_decref(ports);
    return dir_remove_all(directory, ERROR_IGNORED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(interruptions_end_until_the_device_changes),
                                       cmocka_unit_test(a_failure_holds_up_no_removal_or_exchange),
                                       cmocka_unit_test(an_addition_is_tried_until_it_succeeds)};
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
