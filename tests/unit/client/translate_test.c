/* admin migrate-from turns the policy and rigor of LXD's placement groups into keys. */
#include "client/cli/admin/migrate/migrate.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>
#include <stdcountof.h>

#define GROUP(project, name, policy, rigor)                                                                            \
    json_pack("{s:s, s:s, s:{s:s, s:s}}", "project", project, "name", name, "config", "policy", policy, "rigor", rigor)

static void placement_groups_become_keys(void **state)
{
    static const char *const cases[][2] = {
        {"web", "{\"placement.group\":\"web\",\"placement.spread.strict\":\"true\"}"},
        {"shop", "{\"placement.together\":\"shop\",\"placement.together.strict\":\"false\"}"},
        {"foreign", "{\"placement.group\":\"foreign\"}"},
    };
    struct migration run = {.owned = json_array()};
    const struct item instance = {.kind = ITEM_INSTANCE, .project = "team"};
    run.source.placement_groups = migrate_own(&run, json_pack("[o, o, o]", GROUP("team", "web", "spread", "strict"),
                                                              GROUP("team", "shop", "compact", "permissive"),
                                                              GROUP("default", "foreign", "compact", "strict")));
    for (size_t i = 0; i < countof(cases); i++) {
        const json_t *config = migrate_own(&run, json_pack("{s:s}", "placement.group", cases[i][0]));
        char *text = json_dumps(translate_config(&run, &instance, config), JSON_COMPACT | JSON_SORT_KEYS);
        assert_string_equal(text, cases[i][1]);
        free(text);
    }
    json_decref(run.owned);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(placement_groups_become_keys)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
