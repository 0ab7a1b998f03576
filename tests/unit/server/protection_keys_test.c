/* Going back in time keeps today's protection keys. */
#include "server/services/instances/policy/protection_keys.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>

#include <cmocka.h>

struct example { /* each text is a list of KEY=VALUE */
    const char *own, *profiles, *earlier, *earlier_profiles;
    const char *result, *report;
};

static struct settings parse(const char *text, struct arena *arena)
{
    struct settings config = {0};
    for (char *rest = str_empty(text) ? NULL : arena_strdup(arena, text); rest != NULL;) {
        char *value = strsep(&rest, " ");
        const char *key = strsep(&value, "=");
        settings_set(&config, key, value, arena);
    }
    return config;
}

static void expect(struct example example)
{
    struct arena arena;
    arena_init(&arena);
    const struct settings own = parse(example.own, &arena), inherited = parse(example.earlier_profiles, &arena);
    const struct settings result = parse(example.result, &arena);
    struct settings expanded = parse(example.profiles, &arena), earlier = parse(example.earlier, &arena);
    settings_overlay(&expanded, &own, &arena);
    const struct protection_keys_change change = {&instance_keys, &own, &expanded, &inherited};
    const char *report = protection_keys_keep(&change, &earlier, &arena);
    assert_true(settings_same(&earlier, &result));
    assert_string_equal(report != NULL ? report : "", example.report);
    arena_clear(&arena);
}

static void other_keys_go_back(void **state)
{
    expect((struct example){.own = "backups.keep=3 limits.cpu=2 snapshots.pattern=a volatile.protection=now",
                            .earlier = "backups.keep=3 limits.cpu=1 volatile.protection=then",
                            .result = "backups.keep=3 limits.cpu=1 volatile.protection=now",
                            .report = ""});
}

static void set_and_unset_keys_stay(void **state)
{
    expect((struct example){.own = "backups.keep=30 replica.members=1",
                            .earlier = "backups.keep=2 protection.keep_last_contents=false",
                            .result = "backups.keep=30 replica.members=1",
                            .report = "Today's protection keys stay: backups.keep=30, "
                                      "protection.keep_last_contents unset, replica.members=1"});
}

static void only_values_of_lost_profiles_become_own_keys(void **state)
{
    expect((struct example){.profiles = "backups.keep=30 backups.target=off",
                            .earlier = "backups.target=old",
                            .earlier_profiles = "backups.target=off",
                            .result = "backups.keep=30",
                            .report = "Today's protection keys stay: backups.keep=30, backups.target=off"});
}

static void earlier_profiles_are_overridden_or_named(void **state)
{
    expect((struct example){.earlier_profiles = "backups.keep=1 backups.schedule=@daily snapshots.expiry=1d",
                            .result = "backups.keep=3 backups.schedule=@never",
                            .report = "Today's protection keys stay: backups.keep unset, backups.schedule unset. "
                                      "The restored profiles set snapshots.expiry=1d"});
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(other_keys_go_back), cmocka_unit_test(set_and_unset_keys_stay),
                                       cmocka_unit_test(only_values_of_lost_profiles_become_own_keys),
                                       cmocka_unit_test(earlier_profiles_are_overridden_or_named)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
