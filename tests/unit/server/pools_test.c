/* Rules of storage pools: names, drivers, keys by driver and by level. */
#include "server/model/storage/nfs_rules.h"
#include "server/services/pools/rules.h"
#include "proto/core/core.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "tests/unit/error_text.h"
#include <string.h>

static void drivers(void **state)
{
    struct error err = ERROR_INIT;
    assert_int_equal(pool_driver_check("dir", &err), STATUS_OK);
    assert_int_equal(pool_driver_check("ceph", &err), STATUS_OK);
    assert_int_equal(pool_driver_check("floppy", &err), STATUS_INVALID_ARGUMENT);
    assert_string_equal(err.text, "Unknown driver \"floppy\"; there are btrfs, ceph, cephfs, dir, lvm, nfs and zfs");
    assert_int_equal(pool_driver_check("linstor", &err), STATUS_INVALID_ARGUMENT);
    assert_error_text(err.text, "The driver \"linstor\" of LXD or Incus is not supported");
    assert_int_equal(pool_driver_check("", &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(pool_driver_check("cephfs", &err), STATUS_OK);
    assert_int_equal(pool_key_check("cephfs", "cephfs.path", "fs/a.b/c", &err), STATUS_OK);
    const char *const paths[] = {"/fs", "fs//a", "fs/../a", "fs/.snap", "fs,name=x", "-o", "fs/a b"};
    for (size_t i = 0; i < sizeof paths / sizeof *paths; i++) {
        assert_int_equal(pool_key_check("cephfs", "cephfs.path", paths[i], &err), STATUS_INVALID_ARGUMENT);
    }
}

static void assert_nfs_values(const char *key, int status, const char *const *values)
{
    for (; *values != NULL; values++) {
        struct error err = ERROR_INIT;
        const int found =
            str_eq(key, "nfs.directory") ? volume_key_check(key, *values, &err) : pool_key_check("nfs", key, *values, &err);
        assert_int_equal(found, status);
    }
}

#define GOOD(key, ...) assert_nfs_values(key, STATUS_OK, (const char *const[]){__VA_ARGS__, NULL})
#define BAD(key, ...) assert_nfs_values(key, STATUS_INVALID_ARGUMENT, (const char *const[]){__VA_ARGS__, NULL})

static void nfs_keys(void **state)
{
    GOOD("nfs.host", "nas", "nas.lan", "192.0.2.2", "2001:db8::2");
    BAD("nfs.host", "-o", "nas,soft", "nas:/export", "a b");
    GOOD("nfs.path", "/", "/volume1/My Films", "/a/.b/");
    BAD("nfs.path", "a", "/a/../b", "/a//b", "/a/.covey-pool/data", "/a\n");
    GOOD("nfs.mount_options", "port=2050,nconnect=4", "vers=4.1", "noatime");
    BAD("nfs.mount_options", "soft", "noatime,softerr", "vers=4.0", "vers=3", "nolock", "suid", "port=x", "ro,", "ro fsc");
    GOOD("nfs.directory", ".", "media", "media/My Films", "...");
    BAD("nfs.directory", "/media", "..", "a/..", "./a", ".covey-nas", "a/.COVEY-nas/data");
    BAD("volume.size", "1GiB");
    BAD("volume.security.shifted", "true");
}

static void nfs_directories_above_pools(void **state)
{
    assert_true(nfs_directory_contains("/tank", ".", "/tank/"));
    assert_true(nfs_directory_contains("/", "tank", "/tank/covey"));
    assert_true(nfs_directory_contains("/tank/", "a/b/", "/tank/a/b"));
    assert_false(nfs_directory_contains("/tank", "media", "/tank"));
    assert_false(nfs_directory_contains("/tank", "media", "/tank/media2"));
    assert_false(nfs_directory_contains("/tank", ".", "/"));
}

static void names(void **state)
{
    struct error err = ERROR_INIT;
    assert_int_equal(pool_name_check("data-1.a_b", &err), STATUS_OK);
    const char *const bad[] = {"", "a/b", "..", ".a", "-a", "a b", "a?b", "0123456789012345678901234567890123456789012345678901234567890123"};
    for (size_t i = 0; i < sizeof bad / sizeof *bad; i++) {
        assert_int_equal(pool_name_check(bad[i], &err), STATUS_INVALID_ARGUMENT);
    }
}

static void keys(void **state)
{
    struct error err = ERROR_INIT;
    assert_true(pool_key_member("source"));
    assert_true(pool_key_member("volatile.initial_source"));
    assert_false(pool_key_member("rsync.bwlimit"));
    assert_int_equal(pool_key_check("dir", "source", "/srv", &err), STATUS_OK);
    assert_int_equal(pool_key_check("dir", "user.a", "x", &err), STATUS_OK);
    assert_int_equal(pool_key_check("ceph", "size", "5GiB", &err), STATUS_INVALID_ARGUMENT);
    assert_error_text(err.text, "Invalid option \"size\"");
    assert_int_equal(pool_key_check("btrfs", "size", "5GiB", &err), STATUS_OK);
    assert_int_equal(pool_key_check("btrfs", "size", "5 apples", &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(pool_key_check("dir", "rsync.compression", "perhaps", &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(pool_key_check("zfs", "zfs.pool_name", "tank", &err), STATUS_OK);
    assert_int_equal(pool_key_check("dir", "zfs.pool_name", "tank", &err), STATUS_INVALID_ARGUMENT);
    static const char *const refused[][2] = {{"zfs.pool_name", "-f"},           {"zfs.pool_name", "tank@old"},
                                             {"zfs.pool_name", "tank//a"},      {"zfs.clone_copy", "perhaps"},
                                             {"volume.zfs.blocksize", "3000B"}, {"volume.zfs.blocksize", "32MiB"}};
    for (size_t i = 0; i < sizeof refused / sizeof *refused; i++)
        assert_int_equal(pool_key_check("zfs", refused[i][0], refused[i][1], &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(pool_key_check("zfs", "zfs.pool_name", "tank/lxd/a", &err), STATUS_OK);
    assert_int_equal(pool_key_check("zfs", "zfs.clone_copy", "rebase", &err), STATUS_OK);
    assert_int_equal(pool_key_check("zfs", "volume.zfs.blocksize", "16KiB", &err), STATUS_OK);
    assert_int_equal(pool_key_check("dir", "volume.block.filesystem", "ext4", &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(pool_key_check("lvm", "volume.block.filesystem", "ext4", &err), STATUS_OK);
    assert_int_equal(pool_key_check("cephfs", "ceph.user.name", "x", &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(pool_key_check("ceph", "ceph.osd.pool_name", "--id", &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(pool_key_check("ceph", "ceph.osd.pg_num", "many", &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(pool_key_check("ceph", "ceph.rbd.features", "deep-flatten,layering", &err), STATUS_OK);
    assert_int_equal(pool_key_check("ceph", "ceph.rbd.features", "striping", &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(pool_key_check("ceph", "ceph.rbd.features", "layering,exclusive-lock", &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(pool_key_check("dir", "user.", "x", &err), STATUS_INVALID_ARGUMENT);
    assert_int_equal(pool_key_check("dir", "foo", "x", &err), STATUS_INVALID_ARGUMENT);
    assert_error_text(err.text, "Invalid option \"foo\"");
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(drivers), cmocka_unit_test(nfs_keys), cmocka_unit_test(nfs_directories_above_pools), cmocka_unit_test(names), cmocka_unit_test(keys)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
