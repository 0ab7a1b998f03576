/* After any change of the tables, the principals that were read as a difference equal those of a complete read. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka wants the four above first */
#include <cmocka.h>

#include "proto/rpc/registry.h"
#include "server/core/base/view_roles.h"
#include "storage/db_private.h"
#include <string.h>

enum { ROUNDS = 3000, NAMES = 8, STATEMENTS_PER_ROUND_MAX = 3 };

static struct daemon daemon_object;
struct daemon *the_daemon = &daemon_object;

#define NTH(table, parameter) "(SELECT id FROM " table " ORDER BY (id + " parameter ") % 8 LIMIT 1)"
#define PAIRS(table, columns, one, other)                                                                              \
    "INSERT OR IGNORE INTO " table " (" columns ") VALUES (" NTH(one, "?1") ", " NTH(other, "?2") ")"

/* Each takes two numbers below NAMES. */
static const char *const insertions[] = {
    "INSERT OR IGNORE INTO auth_groups (name) VALUES ('g' || ?1 || ?2)",
    "INSERT OR IGNORE INTO projects (name) VALUES ('p' || ?1 || ?2)",
    "INSERT OR IGNORE INTO identity_provider_groups (name) VALUES ('v' || ?1 || ?2)",
    "INSERT OR IGNORE INTO certificates (fingerprint, type, name, certificate) VALUES ('f' || ?1 || ?2, 1, '', '')",
    "INSERT OR REPLACE INTO identities (issuer, subject) VALUES ('i' || ?1 % 2, 's' || ?2)",
    "INSERT OR IGNORE INTO identities (certificate_id) SELECT id FROM certificates WHERE id % 8 IN (?1, ?2)",
    "INSERT OR IGNORE INTO auth_groups_permissions (auth_group_id, project_id, role)"
    " VALUES (" NTH("auth_groups", "?1") ", " NTH("projects", "?2") ", ?2 % 3 + 2)",
    PAIRS("identities_auth_groups", "identity_id, auth_group_id", "identities", "auth_groups"),
    PAIRS("auth_groups_identity_provider_groups", "identity_provider_group_id, auth_group_id",
          "identity_provider_groups", "auth_groups"),
};
static const char *const updates[] = {
    "UPDATE identities SET blocked = ?2 % 2 WHERE id % 8 = ?1",
    "UPDATE identities SET label = ?2, labelled_at = ?2 WHERE id % 8 = ?1",
    "UPDATE OR IGNORE identities SET subject = 'r' || ?2 WHERE id % 8 = ?1 AND subject IS NOT NULL",
    "UPDATE OR IGNORE auth_groups SET name = 'r' || ?2 WHERE id % 8 = ?1",
    "UPDATE OR IGNORE projects SET name = 'r' || ?2 WHERE id % 8 = ?1",
    "UPDATE OR IGNORE identity_provider_groups SET name = 'r' || ?2 WHERE id % 8 = ?1",
    "UPDATE OR IGNORE certificates SET fingerprint = 'r' || ?2 WHERE id % 8 = ?1",
    "UPDATE auth_groups_permissions SET role = ?2 % 3 + 2 WHERE id % 8 = ?1",
    "UPDATE OR IGNORE identities_auth_groups SET auth_group_id = " NTH("auth_groups", "?2") " WHERE id % 8 = ?1",
    "UPDATE OR IGNORE auth_groups_identity_provider_groups SET auth_group_id = " NTH("auth_groups",
                                                                                     "?2") " WHERE id % 8 = ?1",
    "DELETE FROM auth_groups WHERE id % 8 = ?1 AND ?2 < 4",
    "DELETE FROM projects WHERE id % 8 = ?1 AND ?2 < 4",
    "DELETE FROM identity_provider_groups WHERE id % 8 = ?1 AND ?2 < 4",
    "DELETE FROM certificates WHERE id % 8 = ?1 AND ?2 < 4",
    "DELETE FROM identities WHERE id % 8 = ?1 AND ?2 < 4",
    "DELETE FROM auth_groups_permissions WHERE id % 8 IN (?1, ?2)",
    "DELETE FROM identities_auth_groups WHERE id % 8 IN (?1, ?2)",
    "DELETE FROM auth_groups_identity_provider_groups WHERE id % 8 IN (?1, ?2)",
};

struct fixture {
    struct sql *sql, *local;
    struct arena arena;
    struct view_roles_base base;
};

static int set_up(void **state)
{
    static const Covey__Internal__V1__View empty = COVEY__INTERNAL__V1__VIEW__INIT;
    static struct fixture fixture;
    fixture.base = (struct view_roles_base){&empty, VIEW_ROLES_NO_POSITION};
    arena_init(&fixture.arena);
    assert_int_equal(sql_open(":memory:", SQL_CREATE, &fixture.local, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(sql_script(fixture.local, schema__local, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(sql_open(":memory:", SQL_CREATE, &fixture.sql, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(schema_create(fixture.sql, ERROR_IGNORED), STATUS_OK);
    for (int version = 1; version <= db_schema_version(); version++) {
        const char *text = schema_step(version).text;
        assert_int_equal(sql_script(fixture.sql, "BEGIN", ERROR_IGNORED), STATUS_OK);
        assert_int_equal(schema_run(fixture.sql, version, text, strlen(text), 0, ERROR_IGNORED), STATUS_OK);
        assert_int_equal(sql_script(fixture.sql, "COMMIT", ERROR_IGNORED), STATUS_OK);
    }
    *state = &fixture;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *fixture = *state;
    sql_close(fixture->sql);
    sql_close(fixture->local);
    arena_clear(&fixture->arena);
    return 0;
}

/* Reads the next view and stores its difference. Compares both with a complete read. */
static const Covey__Internal__V1__View *follow(struct fixture *fixture)
{
    const struct view_roles_base none = {NULL, VIEW_ROLES_NO_POSITION};
    Covey__Internal__V1__View all = COVEY__INTERNAL__V1__VIEW__INIT, change = all, loaded = all;
    Covey__Internal__V1__View *next = arena_memdup(&fixture->arena, &all, sizeof all);
    struct arena arena;
    int64_t position = 0;
    arena_init(&arena);
    assert_int_equal(view_roles_read(fixture->sql, &none, &arena, &all, &position, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(view_roles_read(fixture->sql, &fixture->base, &fixture->arena, next, &position, ERROR_IGNORED),
                     STATUS_OK);
    assert_true(codec_equal(&next->base, &all.base));
    view_roles_difference(fixture->base.view, next, &change, &arena);
    assert_int_equal(view_roles_save(fixture->local, &change, false, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(view_roles_load(fixture->local, &arena, &loaded, ERROR_IGNORED), STATUS_OK);
    assert_true(codec_equal(&loaded.base, &all.base));
    fixture->base = (struct view_roles_base){next, position};
    arena_clear(&arena);
    return next;
}

static int64_t pick(size_t count)
{
    static uint64_t seed = 1;
    seed = seed * 6364136223846793005U + 1442695040888963407U;
    return (int64_t)((seed >> 33) % count);
}

static void random_changes_are_followed(void **state)
{
    struct fixture *fixture = *state;
    for (int round = 0; round < ROUNDS; round++) {
        for (int64_t left = pick(STATEMENTS_PER_ROUND_MAX); left >= 0; left--) {
            const char *text = pick(4) > 0 ? insertions[pick(countof(insertions))] : updates[pick(countof(updates))];
            const int64_t first = pick(NAMES), second = pick(NAMES);
            struct error err = ERROR_INIT;
            if (sql_exec(fixture->sql, &err, text, "ii", first, second) != STATUS_OK) {
                fail_msg("%s: %s", text, err.text);
            }
        }
        follow(fixture);
    }
    assert_true(fixture->base.view->n_principals > NAMES);
}

static void more_changes_than_are_kept_are_followed_and_one_change_reads_one_row(void **state)
{
    struct fixture *fixture = *state;
    follow(fixture);
    assert_int_equal(sql_exec(fixture->sql, ERROR_IGNORED,
                              "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1500)"
                              " INSERT INTO identities (issuer, subject) SELECT 'issuer', i FROM n",
                              ""),
                     STATUS_OK);
    const Covey__Internal__V1__View *before = follow(fixture);
    assert_int_equal(before->n_principals, 1500);
    assert_int_equal(sql_exec(fixture->sql, ERROR_IGNORED, "UPDATE identities SET blocked = 1 WHERE id = 7", ""),
                     STATUS_OK);
    const Covey__Internal__V1__View *after = follow(fixture);
    size_t read_again = 0;
    for (size_t i = 0; i < after->n_principals; i++) {
        read_again += after->principals[i] != before->principals[i];
    }
    assert_int_equal(read_again, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(random_changes_are_followed, set_up, tear_down),
        cmocka_unit_test_setup_teardown(more_changes_than_are_kept_are_followed_and_one_change_reads_one_row, set_up,
                                        tear_down),
    };
    registry_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}
