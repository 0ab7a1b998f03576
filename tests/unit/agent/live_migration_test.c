/* The layout of a machine, which may come from an imported volume, and the pause that a live move allows. */
#include "server/agent/qemu/hardware/hardware.h"
#include "server/agent/qemu/hardware/hardware_parts.h"
#include "server/agent/qemu/state/layout.h"
#include "server/model/machines/move_pace.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <string.h>
/* cmocka needs the headers above */
#include <cmocka.h>

#define ROOT "{\"device\": \"root\", \"kind\": \"drive\", \"root\": true, \"bus\": \"virtio-scsi\", \"slot\": 0"

static json_t *parse(const char *text)
{
    json_t *value = json_loads(text, 0, NULL);
    assert_non_null(value);
    return value;
}

static json_t *make_layout(const char *changes)
{
    json_t *layout = parse("{\"memory\": 100, \"max_memory\": 400, \"memory_slots\": 16, \"cpus\": 2, \"max_cpus\": 4,"
                           "\"modules\": [], \"parts\": [" ROOT "}]}");
    json_object_update_new(layout, parse(changes));
    return layout;
}

static void test_validation(void **state)
{
    static const struct {
        const char *changes, *refusal;
    } cases[] = {
        {"{}", ""},
        {"{\"modules\": [{\"slot\": 0, \"addr\": 4096, \"size\": 128}]}", ""},
        {"{\"emulated\": true}", "ran under emulation, but this member uses KVM"},
        {"{\"cpus\": 5}", "invalid"},
        {"{\"revision\": 1, \"disk_queues\": 2, \"generation\": \"auto\"}", "invalid"},
        {"{\"memory\": 401}", "invalid"},
        {"{\"memory\": \"100\"}", "invalid"},
        {"{\"parts\": {}}", "invalid"},
        {"{\"parts\": [7]}", "invalid"},
        {"{\"parts\": [" ROOT ", \"ports\": 25}]}", "invalid"},
        {"{\"parts\": [" ROOT ", \"queues\": 1000000}]}", "invalid"},
        {"{\"parts\": [" ROOT ", \"bus\": \"other\"}]}", "invalid"},
        {"{\"modules\": [{\"slot\": 0, \"addr\": 4096, \"size\": 401}]}", "invalid"},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct error err = ERROR_INIT;
        json_t *layout = make_layout(cases[i].changes);
        if ((layout__check(layout, false, &err) == STATUS_OK) != (*cases[i].refusal == '\0') ||
            strstr(err.text, cases[i].refusal) == NULL) {
            fail_msg("%s: \"%s\"", cases[i].changes, err.text);
        }
        json_decref(layout);
    }
}

static void test_raw_keys_need_trust(void **state)
{
    const InstanceSpec spec = COVEY__INTERNAL__V1__INSTANCE_SPEC__INIT;
    json_t *layout = make_layout("{\"config\": {\"raw.qemu\": \"-no-hpet\", \"security.csm\": \"true\"}}");
    struct runtime_arrival arrival = {.layout = layout};
    const struct runtime_start start = {.view = &(struct device_view){.spec = &spec}, .arrival = &arrival};
    assert_string_equal(layout__key(&start, "security.csm"), "true");
    assert_null(layout__key(&start, "raw.qemu"));
    arrival.trusted = true;
    assert_string_equal(layout__key(&start, "raw.qemu"), "-no-hpet");
    json_decref(layout);
}

static void test_placing_parts(void **state)
{
    struct error err = ERROR_INIT;
    json_t *layout = make_layout("{\"parts\": [" ROOT "}, {\"device\": \"data\", \"kind\": \"drive\", \"slot\": 7, "
                                 "\"source\": \"/other\", \"readonly\": false}]}");
    json_t *parts = parse("[{\"device\": \"renamed\", \"kind\": \"drive\", \"root\": true, \"port\": 9},"
                          "{\"device\": \"data\", \"kind\": \"drive\", \"slot\": 1, \"source\": \"/own\", "
                          "\"readonly\": true}]");
    const struct runtime_start start = {.view = &(struct device_view){.parts = parts},
                                        .arrival = &(struct runtime_arrival){.layout = layout}};
    hardware__register();
    assert_int_equal(layout__place_parts(&start, &err), STATUS_OK);
    json_t *expected = parse("[" ROOT "}, {\"device\": \"data\", \"kind\": \"drive\", \"slot\": 7, "
                             "\"bus\": \"virtio-scsi\", \"source\": \"/own\", \"readonly\": true}]");
    assert_true(json_equal(parts, expected));
    json_array_append_new(parts, parse("{\"device\": \"more\", \"kind\": \"drive\"}"));
    assert_int_equal(layout__place_parts(&start, &err), STATUS_FAILED_PRECONDITION);
    assert_non_null(strstr(err.text, "with the device \"more\""));
    json_array_remove(parts, 1);
    assert_int_equal(layout__place_parts(&start, &err), STATUS_FAILED_PRECONDITION);
    assert_non_null(strstr(err.text, "without its device \"data\""));
    json_decref(expected);
    json_decref(parts);
    json_decref(layout);
}

/* Looks ten times a second for two minutes. */
static int64_t follow(struct move_pace *pace, int64_t *passes, int64_t step, int64_t throttle_percent, int64_t *now_ms)
{
    for (int i = 0; i < 1200; i++) {
        const int64_t before = pace->pause_ms;
        const bool changed = move_pace_follow(pace, *passes += step, throttle_percent, *now_ms += 100);
        assert_true(changed == (pace->pause_ms != before) && pace->pause_ms <= 2 * before);
    }
    return pace->pause_ms;
}

static void test_pace(void **state)
{
    struct move_pace pace = MOVE_PACE_INIT;
    int64_t passes = 5, now_ms = 0;
    assert_int_equal(follow(&pace, &passes, 0, 0, &now_ms), MOVE_PAUSE_FIRST_MS); /* one long pass */
    assert_int_equal(follow(&pace, &passes, 1, 80, &now_ms), MOVE_PAUSE_USUAL_MS);
    assert_int_equal(follow(&pace, &passes, 1, 99, &now_ms), MOVE_PAUSE_MS_MAX);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_validation), cmocka_unit_test(test_raw_keys_need_trust),
                                       cmocka_unit_test(test_placing_parts), cmocka_unit_test(test_pace)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
