/* How instances leave a member, and when a member counts as dead (spec/placement.md 7 and 9). */
#include "server/ha/evacuation/rules.h"
#include "server/services/placement/needs.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

#include "tests/unit/error_text.h"

struct daemon *the_daemon;

/* "key=value key=value …" */
static void fill(struct settings *settings, const char *text, struct arena *arena)
{
    char *copy = arena_strdup(arena, text), *save = NULL;
    for (char *word = strtok_r(copy, " ", &save); word != NULL; word = strtok_r(NULL, " ", &save)) {
        char *value = strchr(word, '=');
        *value = '\0';
        settings_set(settings, word, value + 1, arena);
    }
}

static void every_device(void **state)
{
    static const struct {
        const char *options;
        bool movable;
    } cases[] = {
        {"type=disk path=/ pool=default", true}, {"type=disk path=/ pool=default size=1GiB", true}, {"type=disk path=/srv source=/srv", false},
        {"type=disk path=/ source=/srv", false}, {"type=disk path=/data pool=default source=volume", false},
        {"type=disk path=/data pool=far source=volume", true}, {"type=disk path=/data pool=fa source=volume", false},
        {"type=nic network=lxdbr0", true}, {"type=nic nictype=bridged parent=br0", true}, {"type=nic nictype=macvlan parent=eth0", true},
        {"type=nic nictype=physical parent=eth1", false}, {"type=nic nictype=p2p", false}, {"type=nic nictype=routed parent=eth0", false},
        {"type=nic nictype=ipvlan parent=eth0", false}, {"type=nic nictype=sriov parent=eth0", false}, {"type=none", true}, {"type=tpm", true},
        {"type=proxy listen=tcp:0.0.0.0:80 connect=tcp:127.0.0.1:80", false}, {"type=gpu", false}, {"type=usb", false}, {"type=pci", false},
        {"type=unix-char path=/dev/null", false}, {"type=unix-block path=/dev/loop0", false}, {"type=unix-hotplug", false},
        {"type=infiniband nictype=physical", false},
    };
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct device_settings device = {.name = "d"};
        fill(&device.options, cases[i].options, &arena);
        if (device_pins(&device, " near far ") == cases[i].movable) {
            fail_msg("%s", cases[i].options);
        }
    }
    arena_clear(&arena);
}

#define M EVACUATION_MIGRATE
#define S EVACUATION_STOP
#define F EVACUATION_FORCE_STOP

static void every_way(void **state)
{
    static const struct {
        const char *mode, *key; /* the request's, the instance's */
        enum evacuation_way free, bound, alone; /* with movable devices, with another one, in a cluster of one */
    } cases[] = {
        {"", "", M, S, S},          {"", "auto", M, S, S},      {"auto", "auto", M, S, S},   {"auto", "migrate", M, M, S}, {"", "migrate", M, M, S},
        {"", "live-migrate", M, M, S}, {"", "stop", S, S, S},   {"", "force-stop", F, F, F}, {"migrate", "stop", M, M, S}, {"stop", "migrate", S, S, S},
        {"stop", "", S, S, S},      {"force-stop", "", F, F, F}, {"force-stop", "stop", F, F, F},
    };
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct spec spec = {0};
        const char *blocking = NULL;
        settings_set(&spec.config, "cluster.evacuate", cases[i].key, &arena);
        fill(&devices_add(&spec.devices, "root", &arena)->options, "type=disk path=/ pool=default", &arena);
        assert_int_equal(evacuation_decide(cases[i].mode, false, &spec, " ", &blocking), cases[i].free);
        assert_null(blocking);
        assert_int_equal(evacuation_decide(cases[i].mode, true, &spec, " ", &blocking), cases[i].alone);
        fill(&devices_add(&spec.devices, "eth0", &arena)->options, "type=nic nictype=physical parent=eth0", &arena);
        assert_int_equal(evacuation_decide(cases[i].mode, false, &spec, " ", &blocking), cases[i].bound);
        bool asked = cases[i].free == M && cases[i].bound == S;
        assert_string_equal(blocking != NULL ? blocking : "", asked ? "eth0" : "");
    }
    arena_clear(&arena);
}

static void modes_of_requests(void **state)
{
    static const struct {
        const char *mode;
        enum status many, one;
        const char *text;
    } cases[] = {
        {"", STATUS_OK, STATUS_OK, ""}, {"auto", STATUS_OK, STATUS_OK, ""}, {"stop", STATUS_OK, STATUS_OK, ""}, {"force-stop", STATUS_OK, STATUS_OK, ""},
        {"migrate", STATUS_OK, STATUS_INVALID_ARGUMENT, "Can't perform \"migrate\" evacuation on a single node cluster"},
        {"live-migrate", STATUS_OK, STATUS_INVALID_ARGUMENT, "Can't perform \"live-migrate\" evacuation on a single node cluster"},
        {"stateful-stop", STATUS_OK, STATUS_OK, ""},
        {"fly", STATUS_INVALID_ARGUMENT, STATUS_INVALID_ARGUMENT, "Invalid evacuation mode: \"fly\""},
        {"Stop", STATUS_INVALID_ARGUMENT, STATUS_INVALID_ARGUMENT, "Invalid evacuation mode: \"Stop\""},
    };
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct error err = ERROR_INIT;
        assert_int_equal(evacuation_mode_check(cases[i].mode, false, &err), cases[i].many);
        err = (struct error)ERROR_INIT;
        assert_int_equal(evacuation_mode_check(cases[i].mode, true, &err), cases[i].one);
        assert_error_text(err.text, cases[i].text);
    }
    struct error err = ERROR_INIT;
    assert_int_equal(restoration_mode_check("", &err), STATUS_OK);
    assert_int_equal(restoration_mode_check("skip", &err), STATUS_OK);
    assert_int_equal(restoration_mode_check("stop", &err), STATUS_INVALID_ARGUMENT);
    assert_error_text(err.text, "Invalid restore mode \"stop\"");
}

static void who_runs_again(void **state)
{
    static const struct {
        const char *config;
        enum power_state power;
        bool alive, ran, starts;
    } cases[] = {
        {"", POWER_RUNNING, true, true, true},
        {"", POWER_STOPPED, false, false, false},
        {"volatile.evacuate.origin=n1", POWER_RUNNING, false, true, true}, /* stopped by an earlier run */
        {"volatile.evacuate.origin=n1 boot.autostart=false", POWER_RUNNING, false, true, true},
        {"volatile.evacuate.origin=n2 boot.autostart=false", POWER_RUNNING, false, false, false},
        {"", POWER_RUNNING, false, false, true}, /* as at a start of the member */
        {"boot.autostart=true", POWER_OFF, false, false, true},
        {"boot.autostart=false", POWER_RUNNING, true, true, true},
        {"boot.autostart=false", POWER_RUNNING, false, false, false},
        {"volatile.last_state.power=RUNNING volatile.evacuate.origin=n1", POWER_OFF, false, false, false},
        {"volatile.last_state.power=STOPPED volatile.evacuate.origin=n1", POWER_RUNNING, false, true, true},
    };
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct settings config = {0};
        fill(&config, cases[i].config, &arena);
        assert_int_equal(evacuation_ran(cases[i].alive, cases[i].power, &config, "n1"), cases[i].ran);
        assert_int_equal(evacuation_starts(cases[i].ran, cases[i].power, &config), cases[i].starts);
    }
    arena_clear(&arena);
}

static void who_is_dead(void **state)
{
    struct healing_member members[] = {{1, MEMBER_CREATED, 0}, {2, MEMBER_CREATED, 1000}, {3, MEMBER_CREATED, 30000}, {4, MEMBER_PENDING, -1}};
    assert_true(healing_majority(members, 4, 5000));
    members[1].silence_ms = 5000;
    assert_false(healing_majority(members, 4, 5000));
    assert_false(healing_majority(members, 2, 5000)); /* one of two is no majority */
    members[1] = (struct healing_member){2, MEMBER_EVACUATED, 1000};
    assert_true(healing_majority(members, 4, 5000));
    assert_true(healing_due(&members[2], 30000, 30000));
    assert_false(healing_due(&members[2], 30001, 40000));
    assert_false(healing_due(&members[2], 30000, 29999)); /* this leader is too young to know */
    members[2].state = MEMBER_EVACUATED;
    assert_false(healing_due(&members[2], 30000, 30000));
    members[2] = (struct healing_member){3, MEMBER_CREATED, -1};
    assert_false(healing_due(&members[2], 30000, 30000));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(every_device), cmocka_unit_test(every_way), cmocka_unit_test(modes_of_requests), cmocka_unit_test(who_runs_again),
        cmocka_unit_test(who_is_dead)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
