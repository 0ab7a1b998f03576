/* The comparison of two copies of an instance. */
#include "server/model/storage/lineage.h"

#include "proto/core/cleanup.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>

#include <cmocka.h>

static enum lineage_relation mirrored(enum lineage_relation relation)
{
    if (relation == LINEAGE_ANCESTOR) {
        return LINEAGE_DESCENDANT;
    }
    return relation == LINEAGE_DESCENDANT ? LINEAGE_ANCESTOR : relation;
}

static void each_pair_has_one_relation(void **state)
{
    static const struct {
        const char *one, *other;
        enum lineage_relation relation;
    } cases[] = {
        {"0", "0", LINEAGE_SAME},
        {"0:1.7", "0:1.7", LINEAGE_SAME},
        {"0:1.7", "0", LINEAGE_ANCESTOR},
        {"0:1.9", "0:1.10", LINEAGE_ANCESTOR},
        {"0:1.50", "0:2.11", LINEAGE_ANCESTOR},                 /* a restored database */
        {"0:0.1799999999000000000", "0:1.1", LINEAGE_ANCESTOR}, /* an upgrade */
        {"0:1.6", "0:1.7 a", LINEAGE_ANCESTOR},                 /* a failover to position 7 */
        {"0:1.7", "0:1.7 a", LINEAGE_ANCESTOR},
        {"0:1.8", "0:1.7 a", LINEAGE_DIVERGED},
        {"0:1.8", "0:1.7 a:1.99", LINEAGE_DIVERGED},
        {"0", "0:1.7 a", LINEAGE_DIVERGED},
        {"0:1.7 a:1.9", "0:1.7 b:1.10", LINEAGE_DIVERGED}, /* a second failover to an equal replica */
        {"0:1.7 a:1.9", "0:1.7 a:1.9 b", LINEAGE_ANCESTOR},
        {"0:1.8", "0 b", LINEAGE_ANCESTOR}, /* the return to the host's data */
        {"0:1.7 a:1.9", "a:1.9 b", LINEAGE_ANCESTOR},
        {"a:1.1", "ab", LINEAGE_UNKNOWN},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        const enum lineage_relation relation = cases[i].relation;
        if (lineage_compare(cases[i].one, cases[i].other) != relation ||
            lineage_compare(cases[i].other, cases[i].one) != mirrored(relation) ||
            lineage_contains(cases[i].other, cases[i].one) !=
                (relation == LINEAGE_SAME || relation == LINEAGE_ANCESTOR)) {
            fail_msg("\"%s\" and \"%s\"", cases[i].one, cases[i].other);
        }
    }
}

static void malformed_lineages_prove_nothing(void **state)
{
    static const char *const texts[] = {NULL,
                                        "",
                                        " 0",
                                        "0 ",
                                        "0:",
                                        "0:1",
                                        "0:1.",
                                        "0:1.2x",
                                        "0:-1.2",
                                        ":1.2",
                                        "0:1.9223372036854775808",
                                        "0 1 2 3 4 5 6 7 8 9 a b c d e f g"};
    for (size_t i = 0; i < countof(texts); i++) {
        assert_int_equal(lineage_compare(texts[i], "0"), LINEAGE_UNKNOWN);
        assert_int_equal(lineage_compare(texts[i], texts[i]), LINEAGE_UNKNOWN);
    }
}

static void a_failover_succeeds_its_source(void **state)
{
    assert_true(lineage_succeeds("0:1.7 a", "0"));
    assert_false(lineage_succeeds("0", "0:1.7 a"));
    assert_false(lineage_succeeds("0", "0"));
    assert_false(lineage_succeeds("0:1.7 a", "0 b"));
    assert_false(lineage_succeeds("a b", "0"));
}

static void forgotten_histories_are_unknown(void **state)
{
    AUTO(arena_clear) struct arena arena;
    const char *own = LINEAGE_FIRST, *copies[2 * LINEAGE_HISTORIES_MAX] = {};
    arena_init(&arena);
    for (size_t i = 0; i < countof(copies); i++) {
        copies[i] = lineage_at(own, (struct lineage_position){1, (int64_t)i}, &arena);
        assert_string_equal(lineage_of_source(copies[i], &arena), own);
        own = lineage_branch(copies[i], arena_printf(&arena, "h%zu", i), &arena);
        for (size_t k = 0; k <= i; k++) {
            assert_int_equal(lineage_compare(copies[k], own),
                             i - k + 1 < LINEAGE_HISTORIES_MAX ? LINEAGE_ANCESTOR : LINEAGE_UNKNOWN);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_pair_has_one_relation),
        cmocka_unit_test(malformed_lineages_prove_nothing),
        cmocka_unit_test(a_failover_succeeds_its_source),
        cmocka_unit_test(forgotten_histories_are_unknown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
