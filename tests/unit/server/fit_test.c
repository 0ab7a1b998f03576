/* Whether an instance can run on a member, and what placement makes of the answer. */
#include "server/model/devices/device_options.h"
#include "server/services/placement/placement.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

static const struct placement_machines no_machines;

static struct needs needs_of(const char *options, struct arena *arena)
{
    struct device_set devices = {0};
    struct settings *settings = &devices_add(&devices, "d", arena)->options;
    char *rest = arena_strdup(arena, options);
    for (char *value; (value = strsep(&rest, " ")) != NULL;) {
        const char *key = strsep(&value, "=");
        settings_set(settings, key, value, arena);
    }
    return needs_of_devices(&devices, INSTANCE_TYPE_CONTAINER, arena);
}

static struct host_facts *some_facts(void)
{
    static const struct host_fact facts[] = {
        {SOURCE_PATH, TRAIT_PRESENT | TRAIT_CHARACTER, "/dev/a"},
        {SOURCE_PATH, 0, "/gone"},
        {SOURCE_PATH, 0, "/gone/"},
        {SOURCE_INTERFACE, TRAIT_PRESENT, "eth0"},
        {SOURCE_INTERFACE, TRAIT_PRESENT | TRAIT_BRIDGE, "br0"},
        {SOURCE_INTERFACE, TRAIT_PRESENT | TRAIT_BRIDGE, "br0"},
        {SOURCE_USB, 0, "vendorid=1234"},
        {SOURCE_TPM, TRAIT_PRESENT, ""},
    };
    return host_facts_create(facts, countof(facts));
}

static void every_type_has_rules(void **state)
{
    for (size_t i = 0; device_type_at(i) != NULL; i++) {
        if (!needs_know_type(device_type_at(i)->name)) {
            fail_msg("needs.c has no row for %s", device_type_at(i)->name);
        }
    }
}

static void answers_for_devices(void **state)
{
    static const struct {
        const char *options;
        enum fit_answer answer;
        const char *text;
    } cases[] = {
        {"type=nic nictype=bridged parent=br0", FIT_YES},
        {"type=nic nictype=bridged parent=eth0", FIT_NO, "has no bridge \"eth0\" for device \"d\""},
        {"type=nic nictype=bridged parent=br0 vlan=7", FIT_NO, "has no VLAN filtering on bridge \"br0\""},
        {"type=nic nictype=macvlan parent=eth0 vlan=7", FIT_YES},
        {"type=nic nictype=macvlan parent=eth1", FIT_NO, "has no interface \"eth1\""},
        {"type=nic nictype=macvlan parent=eth1 attached=false", FIT_YES},
        {"type=nic nictype=macvlan parent=veth0123abcd", FIT_UNKNOWN},
        {"type=nic nictype=sriov parent=eth0", FIT_NO, "has no SR-IOV interface"},
        {"type=nic nictype=routed", FIT_YES},
        {"type=disk path=/x source=/gone", FIT_NO, "has no path \"/gone\""},
        {"type=disk path=/x source=/gone required=false", FIT_YES},
        {"type=disk path=/x source=/gone optional=true", FIT_YES},
        {"type=disk path=/x source=/unasked", FIT_UNKNOWN, "has not reported whether it has the path"},
        {"type=disk path=/x source=tmpfs:", FIT_YES},
        {"type=unix-char path=/dev/a", FIT_YES},
        {"type=unix-block path=/dev/a", FIT_NO, "has no block device"},
        {"type=unix-char path=/gone major=1 minor=3", FIT_YES},
        {"type=usb vendorid=1234", FIT_YES},
        {"type=usb vendorid=1234 required=true", FIT_NO, "has no USB device \"vendorid=1234\""},
        {"type=tpm path=/dev/tpm0", FIT_NO, "has no kernel module"},
        {"type=proxy listen=tcp:0.0.0.0:80", FIT_YES},
        {"type=proxy listen=tcp:192.0.2.1:80", FIT_UNKNOWN},
        {"type=proxy listen=tcp:192.0.2.1:80 nat=true", FIT_YES},
        {"type=proxy listen=unix:/gone/socket", FIT_NO},
        {"type=proxy listen=unix:/gone/socket bind=instance", FIT_YES},
    };
    struct host_facts *facts = some_facts();
    struct arena arena;
    arena_init(&arena);
    assert_int_equal(facts->count, 7);
    for (size_t i = 0; i < countof(cases); i++) {
        const struct fit_instance instance = {.needs = needs_of(cases[i].options, &arena)};
        const struct fit fit = fit_check(&instance, &(struct fit_host){.machines = &no_machines, .facts = facts});
        if (fit.answer != cases[i].answer ||
            (cases[i].text != NULL && !str_prefix(fit_explain(&fit, &arena), cases[i].text))) {
            fail_msg("%s", cases[i].options);
        }
        const struct fit without = fit_check(&instance, &(struct fit_host){.machines = &no_machines});
        assert_int_equal(without.answer, instance.needs.count > 0 ? FIT_UNKNOWN : FIT_YES);
    }
    host_facts_unref(facts);
    arena_clear(&arena);
}

static enum fit_answer answer(struct needs needs, struct need_state state, const struct host_facts *facts)
{
    const struct fit_host host = {.machines = &no_machines, .facts = facts, .states = &state};
    return fit_check(&(struct fit_instance){.needs = needs}, &host).answer;
}

static void pools_and_networks(void **state)
{
    struct host_facts *facts = some_facts();
    struct arena arena;
    arena_init(&arena);
    const struct needs root = needs_of("type=disk path=/ pool=p", &arena);
    const struct needs volume = needs_of("type=disk path=/x pool=p source=v", &arena);
    assert_int_equal(answer(root, (struct need_state){.fault = FIT_POOL_FULL}, NULL), FIT_NO);
    assert_int_equal(answer(root, (struct need_state){.fault = FIT_POOL_ALMOST_FULL}, NULL), FIT_YES);
    assert_int_equal(answer(root, (struct need_state){.fault = FIT_DISK_FAULT}, NULL), FIT_YES);
    assert_int_equal(answer(volume, (struct need_state){.fault = FIT_POOL_FULL}, NULL), FIT_YES);
    assert_int_equal(answer(volume, (struct need_state){.fault = FIT_POOL_BROKEN}, NULL), FIT_NO);
    assert_int_equal(answer(root, (struct need_state){.fault = FIT_POOL_DAMAGED}, NULL), FIT_NO);
    assert_int_equal(answer(volume, (struct need_state){.fault = FIT_POOL_DAMAGED}, NULL), FIT_YES);
    root.items[0].managed = true;
    assert_int_equal(answer(root, (struct need_state){.fault = FIT_POOL_BROKEN}, NULL), FIT_UNKNOWN);

    const struct needs lan = needs_of("type=nic network=lan", &arena);
    assert_int_equal(answer(lan, (struct need_state){.parent = "br0"}, facts), FIT_YES);
    assert_int_equal(answer(lan, (struct need_state){.parent = "br1"}, facts), FIT_NO);
    assert_int_equal(answer(lan, (struct need_state){"br0", FIT_NETWORK_FAULT}, facts), FIT_NO);
    assert_int_equal(answer(lan, (struct need_state){"br0", FIT_NETWORK_DOUBT}, facts), FIT_UNKNOWN);
    lan.items[0].managed = true;
    assert_int_equal(answer(lan, (struct need_state){0}, NULL), FIT_YES);
    host_facts_unref(facts);
    arena_clear(&arena);
}

static void bound_cpus(void **state)
{
    static const struct {
        const char *limit;
        enum fit_answer answer;
    } cases[] = {{"64", FIT_YES}, {"0-3", FIT_YES}, {"1,6", FIT_YES},
                 {"3-4", FIT_NO}, {"5-5", FIT_NO},  {"0,5000", FIT_NO}};
    struct host_facts *facts = host_facts_create(&(struct host_fact){SOURCE_CPUS, TRAIT_PRESENT, "0-3,6"}, 1);
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < countof(cases); i++) {
        struct settings config = {0};
        settings_set(&config, "limits.cpu", cases[i].limit, &arena);
        const struct needs needs = needs_of_instance(&config, &(struct device_set){0}, INSTANCE_TYPE_CONTAINER, &arena);
        assert_int_equal(answer(needs, (struct need_state){0}, facts), cases[i].answer);
    }
    host_facts_unref(facts);
    arena_clear(&arena);
}

static void unknown_members_come_last(void **state)
{
    struct host_facts *facts = some_facts(), *empty = host_facts_create(NULL, 0);
    struct arena arena;
    arena_init(&arena);
    struct placement_member members[] = {
        {.id = 1, .online = true, .project_may = true, .facts = empty},
        {.id = 2, .online = true, .project_may = true},
        {.id = 3, .online = true, .project_may = true, .facts = facts, .instances = 9},
    };
    struct placement_wish wish = {.instance.needs = needs_of("type=nic nictype=bridged parent=br0", &arena)};
    assert_int_equal(placement_choose(members, 3, &wish), 3);
    assert_int_equal(members[0].verdict, VERDICT_UNFIT);
    assert_int_equal(members[1].verdict, VERDICT_LESS_FIT);
    assert_int_equal(placement_choose(members, 2, &wish), 2);
    wish.needs_parents = true;
    assert_int_equal(placement_choose(members, 2, &wish), 0);
    assert_int_equal(members[1].verdict, VERDICT_UNREPORTED);
    host_facts_unref(facts);
    host_facts_unref(empty);
    arena_clear(&arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_type_has_rules),      cmocka_unit_test(answers_for_devices),
        cmocka_unit_test(pools_and_networks),        cmocka_unit_test(bound_cpus),
        cmocka_unit_test(unknown_members_come_last),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
