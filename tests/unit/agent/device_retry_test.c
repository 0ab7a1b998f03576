/* A stored change of devices that keeps failing interrupts the instance's other devices only three times. */
#include "server/agent/devices/device_parts.h"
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
static int interruptions;
static bool is_repaired;

static int attach(const struct part_owner *unused, const json_t *part, struct error *err)
{
    return str_prefix(part_text(part, "device"), "bad") && !is_repaired
               ? error_set(err, STATUS_FAILED_PRECONDITION, "broken")
               : STATUS_OK;
}

static int detach(const struct part_owner *unused, const json_t *part, struct error *err)
{
    interruptions++;
    return STATUS_OK;
}

static json_t *part_named(const char *device)
{
    return json_pack("{s:s, s:s}", "device", device, "kind", "test");
}

static json_t *new_record(void)
{
    interruptions = 0;
    is_repaired = false;
    return json_pack("{s:[], s:[o]}", "started", "now", part_named("old"));
}

static struct error fail_repeatedly(json_t *record, const json_t *wanted)
{
    struct error err = ERROR_INIT;
    for (int i = 0; i < ATTEMPTS; i++) {
        err = (struct error)ERROR_INIT;
        assert_int_equal(device_retry__change(&owner, record, wanted, &err), STATUS_FAILED_PRECONDITION);
        assert_non_null(strstr(err.text, "broken"));
    }
    return err;
}

static void interruptions_end_until_the_change_differs(void **state)
{
    json_auto_t *record = new_record();
    json_auto_t *first = json_pack("[o]", part_named("bad1"));
    json_auto_t *second = json_pack("[o]", part_named("bad2"));
    json_auto_t *good = json_pack("[o]", part_named("good"));
    struct error err = fail_repeatedly(record, first);
    assert_int_equal(interruptions, 3);
    assert_non_null(strstr(err.text, "covey has stopped trying"));
    assert_string_equal(part_text(json_array_get(json_object_get(record, "now"), 0), "device"), "old");

    fail_repeatedly(record, second);
    assert_int_equal(interruptions, 6);
    assert_int_equal(device_retry__change(&owner, record, good, ERROR_IGNORED), STATUS_OK);
    assert_true(json_equal(json_object_get(record, "now"), good));
}

static void an_addition_is_tried_until_it_succeeds(void **state)
{
    json_auto_t *record = new_record();
    json_auto_t *wanted = json_pack("[o, o]", part_named("old"), part_named("bad"));
    const struct error err = fail_repeatedly(record, wanted);
    assert_null(strstr(err.text, "stopped trying"));
    is_repaired = true;
    assert_int_equal(device_retry__change(&owner, record, wanted, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(interruptions, 0);
}

static int set_up(void **state)
{
    static const struct part_kind kind = {.name = "test", .attach = attach, .detach = detach};
    static const struct part_kind *const kinds[] = {&kind, NULL};
    parts__register(kinds);
    assert_non_null(mkdtemp(directory));
    char *path = runtime_directory(&host, owner.key);
    const int status = dir_make(path, 0700, ERROR_IGNORED);
    free(path);
    return status;
}

static int tear_down(void **state)
{
    return dir_remove_all(directory, ERROR_IGNORED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(interruptions_end_until_the_change_differs),
                                       cmocka_unit_test(an_addition_is_tried_until_it_succeeds)};
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
