/* The names of backups in a bucket, which decide what retention may delete. */
#include "server/model/backups/bucket_rules.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>
#include <stdcountof.h>

static const struct stored_name volume = {"id", STORED_VOLUME, "a b", "..", "ü/~41", 1700000000123, 2, 7, true, true};

static void any_name_survives(void **state)
{
    struct arena arena;
    struct stored_name read;
    arena_init(&arena);
    const char *key = stored_key(&volume, &arena);
    assert_string_equal(key, "id/volume/a~20b/~2e./~c3~bc~2f~7e41/20231114T221320.123Z_2_7.scheduled.enc");
    assert_true(stored_parse(key, &arena, &read));
    assert_string_equal(read.project, volume.project);
    assert_string_equal(read.pool, volume.pool);
    assert_string_equal(read.name, volume.name);
    assert_int_equal(read.created_ms, volume.created_ms);
    assert_false(read.restic);
    assert_true(stored_parse("id/instance/p/c1/20231114T221320.123Z_1_1.manual.restic", &arena, &read));
    assert_true(read.restic && read.encrypted);
    arena_clear(&arena);
}

static void other_objects_are_no_backups(void **state)
{
    static const char *const keys[] = {
        "",
        "id/database",
        "id/database/notes.txt",
        "id/database/20231114T221320.123Z_1_0.scheduled.copy",
        "id/database/20231314T221320.123Z_1_0.scheduled",
        "id/database/x/20231114T221320.123Z_1_0.scheduled",
        "id//database/20231114T221320.123Z_1_0.scheduled",
        "../database/20231114T221320.123Z_1_0.scheduled",
        "id/image/20231114T221320.123Z_1_0.scheduled",
        "id/instance/c1/20231114T221320.123Z_1_1.scheduled",
        "id/instance/p/~ff/20231114T221320.123Z_1_1.scheduled",
        "id/volume/p/o/v/20231114T221320.123Z_1_1.scheduled/more",
    };
    struct arena arena;
    struct stored_name read;
    arena_init(&arena);
    assert_true(stored_parse("id/database/20231114T221320.123Z_1_0.scheduled", &arena, &read));
    for (size_t i = 0; i < countof(keys); i++) {
        if (stored_parse(keys[i], &arena, &read)) {
            fail_msg("accepted: %s", keys[i]);
        }
    }
    arena_clear(&arena);
}

static void retention_spares_what_is_not_its_own(void **state)
{
    struct stored_name manual = volume, recovered = volume, namesake = volume;
    manual.scheduled = false;
    recovered.epoch--;
    namesake.id--;
    assert_true(stored_competes(&volume, &volume));
    assert_false(stored_competes(&volume, &manual));
    assert_false(stored_competes(&manual, &volume));
    assert_false(stored_competes(&volume, &recovered));
    assert_false(stored_competes(&volume, &namesake));
}

static void directories_are_absolute(void **state)
{
    static const char *const good[] = {"/mnt", "/mnt/my backups/", "/a/.b"};
    static const char *const bad[] = {"", "/", "//", "mnt", "/a//", "/a/../b", "/a\n"};
    for (size_t i = 0; i < countof(good); i++) {
        assert_int_equal(bucket_directory_check(good[i], ERROR_IGNORED), STATUS_OK);
    }
    for (size_t i = 0; i < countof(bad); i++) {
        assert_int_equal(bucket_directory_check(bad[i], ERROR_IGNORED), STATUS_INVALID_ARGUMENT);
    }
}

static void bandwidth_has_bytes_or_bits(void **state)
{
    static const char *const bad[] = {"10", "1bit", "fast", "-1MB", "bit", "/s", "10MB/h", "99999EB"};
    assert_int_equal(bucket_bandwidth(""), 0);
    assert_int_equal(bucket_bandwidth("10MiB"), 10 << 20);
    assert_int_equal(bucket_bandwidth("2MB/s"), 2000000);
    assert_int_equal(bucket_bandwidth("100Mbit"), 12500000);
    for (size_t i = 0; i < countof(bad); i++) {
        assert_int_equal(bucket_bandwidth_check(bad[i], ERROR_IGNORED), STATUS_INVALID_ARGUMENT);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(directories_are_absolute),
        cmocka_unit_test(bandwidth_has_bytes_or_bits),
        cmocka_unit_test(any_name_survives),
        cmocka_unit_test(other_objects_are_no_backups),
        cmocka_unit_test(retention_spares_what_is_not_its_own),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
