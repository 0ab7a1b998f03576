/* Settings in memory: sorted sets, expansion by profiles, removal by empty values. */
#include "server/core/base/daemon.h"
#include "server/core/base/settings.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>
#include <cmocka.h>

struct daemon *the_daemon;

static void sorted_and_unique(void **state)
{
    struct arena arena;
    struct settings s = {0};
    arena_init(&arena);
    for (int i = 99; i >= 0; i--) {
        settings_set(&s, arena_printf(&arena, "user.%02d", i), "a", &arena);
    }
    settings_set(&s, "user.50", "b", &arena);
    assert_int_equal(s.count, 100);
    for (size_t i = 1; i < s.count; i++) {
        assert_true(strcmp(s.items[i - 1].key, s.items[i].key) < 0);
    }
    assert_string_equal(settings_get(&s, "user.50"), "b");
    settings_set(&s, "user.50", "", &arena);
    settings_set(&s, "user.51", NULL, &arena);
    settings_set(&s, "user.absent", "", &arena);
    assert_int_equal(s.count, 98);
    assert_null(settings_get(&s, "user.50"));
    arena_clear(&arena);
}

static void device(struct spec *spec, const char *name, const char *type, const char *path, struct arena *arena)
{
    struct device_settings *one = devices_add(&spec->devices, name, arena);
    memset(&one->options, 0, sizeof one->options);
    settings_set(&one->options, "type", type, arena);
    settings_set(&one->options, "path", path, arena);
}

/* Later wins; configuration key by key, devices whole; type none hides. */
static void expansion(void **state)
{
    struct arena arena;
    struct spec first = {0}, second = {0}, own = {0}, all = {0};
    arena_init(&arena);
    settings_set(&first.config, "limits.cpu", "1", &arena);
    settings_set(&first.config, "user.a", "first", &arena);
    device(&first, "root", "disk", "/", &arena);
    device(&first, "eth0", "nic", NULL, &arena);
    settings_set(&devices_find(&first.devices, "root")->options, "size", "1GiB", &arena);
    settings_set(&second.config, "user.a", "second", &arena);
    device(&second, "root", "disk", "/", &arena);
    settings_set(&own.config, "limits.cpu", "4", &arena);
    device(&own, "eth0", "none", NULL, &arena);
    spec_overlay(&all, &first, &arena);
    spec_overlay(&all, &second, &arena);
    spec_overlay(&all, &own, &arena);
    spec_finish_expansion(&all);
    assert_string_equal(settings_get(&all.config, "limits.cpu"), "4");
    assert_string_equal(settings_get(&all.config, "user.a"), "second");
    assert_int_equal(all.devices.count, 1);
    assert_null(settings_get(&all.devices.items[0].options, "size"));
    assert_string_equal(settings_get(&first.config, "limits.cpu"), "1"); /* the profile itself is as it was */
    arena_clear(&arena);
}

/* An empty value in a list of changes takes its key away. */
static void changes(void **state)
{
    struct arena arena;
    struct settings now = {0}, changes = {0};
    size_t count = 0;
    arena_init(&arena);
    settings_set(&now, "volatile.eth0.name", "eth0", &arena);
    settings_set(&now, "volatile.eth0.hwaddr", "00:16:3e:00:00:01", &arena);
    void *map = settings_to_map(&now, &covey__internal__v1__instance_keys__volatile_entry__descriptor, &count, &arena);
    ((Covey__Internal__V1__InstanceKeys__VolatileEntry **)map)[1]->value = "";
    changes_from_map(&changes, map, count, &arena);
    assert_int_equal(changes.count, 2);
    assert_true(changes_apply(&now, &changes, &arena));
    assert_int_equal(now.count, 1);
    assert_string_equal(settings_get(&now, "volatile.eth0.hwaddr"), "00:16:3e:00:00:01");
    assert_false(changes_apply(&now, &changes, &arena));
    arena_clear(&arena);
}

/* A map arrives in any order, and may repeat a key. An overlay puts keys before, between and behind the present ones. */
static void maps_and_overlays_keep_the_order(void **state)
{
    enum { COUNT = 1000 };
    struct entry {
        ProtobufCMessage base;
        const char *key, *value;
    } entries[COUNT + 1], *map[COUNT + 1];
    struct arena arena;
    struct settings thirds = {0}, evens = {0};
    arena_init(&arena);
    for (int i = 0; i <= COUNT; i++) {
        entries[i] = (struct entry){.key = arena_printf(&arena, "%04d", 2 * (COUNT - i)), .value = "even"};
        map[i] = &entries[i];
        settings_set(&thirds, arena_printf(&arena, "%04d", 3 * (i / 2 + 1)), "third", &arena);
    }
    entries[COUNT] = (struct entry){.key = "0002", .value = "repeated"};
    settings_from_map(&evens, map, COUNT + 1, &arena);
    assert_int_equal(evens.count, COUNT);
    assert_string_equal(settings_get(&evens, "0002"), "repeated");
    settings_overlay(&thirds, &evens, &arena);
    assert_int_equal(thirds.count, COUNT + 251);
    for (size_t i = 1; i < thirds.count; i++) {
        assert_true(strcmp(thirds.items[i - 1].key, thirds.items[i].key) < 0);
    }
    assert_string_equal(settings_get(&thirds, "0003"), "third");
    assert_string_equal(settings_get(&thirds, "0006"), "even");
    assert_int_equal(settings_changed(&evens, &thirds, &arena).count, 251);
    arena_clear(&arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(sorted_and_unique), cmocka_unit_test(expansion),
                                       cmocka_unit_test(changes), cmocka_unit_test(maps_and_overlays_keep_the_order)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
