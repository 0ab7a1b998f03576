/* Unlocking an idle Ceph volume. A script replaces `rbd`, and a tmpfs the image's file system. It needs root. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdcountof.h>
#include <stddef.h>
#include <stdint.h>
/* cmocka needs the four headers above */
#include <cmocka.h>

#include "server/agent/storage/drivers/ceph.h"
#include "server/agent/system/host_context.h"
#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <unistd.h>

#define DEVICE "covey-test-device"

static const char rbd_script[] =
    "#!/bin/sh\n"
    "case \"$*\" in\n"
    "*'device list'*) echo '[{\"pool\": \"osd\", \"name\": \"covey-1\", \"device\": \"" DEVICE "\"}]' ;;\n"
    "*'device unmap'*) touch \"${0%/*}/unmapped\" ;;\n"
    "*'ls osd '*) echo '[\"covey-1\"]' ;;\n"
    "*) echo '{}' ;;\n"
    "esac\n";

static struct arena arena;
static char directory[] = "/tmp/covey-ceph-XXXXXX";

static char *path_of(const char *name)
{
    return arena_printf(&arena, "%s/%s", directory, name);
}

static void write_program(const char *name, const char *text)
{
    assert_int_equal(file_write_atomic(path_of(name), text, strlen(text), 0700, ERROR_IGNORED), STATUS_OK);
}

static void create_volume(const struct host *host)
{
    static const char *const directories[] = {"disks", "volume", "volume/rootfs", "other"};
    struct ceph_disk disk = {.image = {.cluster = "ceph", .user = "admin", .pool = "osd"},
                             .mount = {NULL, "tmpfs", ""}};
    for (size_t i = 0; i < countof(directories); i++) {
        assert_int_equal(mkdir(path_of(directories[i]), 0700), 0);
    }
    write_program("rbd", rbd_script);
    write_program("modprobe", "#!/bin/sh\n");
    assert_int_equal(setenv("PATH", arena_printf(&arena, "%s:/usr/bin:/bin", directory), 1), 0);
    ceph__name(&disk.image, "covey-1");
    assert_int_equal(ceph__write_mark(host, path_of("volume"), &disk, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(mount(DEVICE, path_of("volume/rootfs"), "tmpfs", 0, NULL), 0);
}

static void a_volume_stays_locked_while_it_is_mounted_elsewhere(void **state)
{
    const struct host host = {.state_dir = directory};
    if (geteuid() != 0) {
        skip();
    }
    assert_int_equal(unshare(CLONE_NEWNS), 0);
    assert_int_equal(mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL), 0);
    assert_int_equal(mount("none", "/run", "tmpfs", 0, NULL), 0);
    assert_int_equal(mount("none", directory, "tmpfs", 0, NULL), 0);
    create_volume(&host);
    const char *volume = path_of("volume");
    assert_int_equal(mount(path_of("volume/rootfs"), path_of("other"), NULL, MS_BIND, NULL), 0);
    for (int attempt = 0; attempt < 2; attempt++) { /* at the second one, the volume's own mount is gone */
        struct error err = ERROR_INIT;
        assert_int_equal(driver__unlock_volume(&host, volume, &err), STATUS_FAILED_PRECONDITION);
        assert_non_null(strstr(err.text, "is still mounted"));
        assert_true(driver__holds_lock(volume));
        assert_int_not_equal(access(path_of("unmapped"), F_OK), 0);
        assert_int_not_equal(access(path_of("volume/rootfs"), F_OK), 0);
    }
    assert_int_equal(umount(path_of("other")), 0);
    assert_int_equal(driver__unlock_volume(&host, volume, ERROR_IGNORED), STATUS_OK);
    assert_true(driver__is_unlocked(volume));
    assert_int_equal(access(path_of("unmapped"), F_OK), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_volume_stays_locked_while_it_is_mounted_elsewhere)};
    if (mkdtemp(directory) == NULL) {
        return 1;
    }
    arena_init(&arena);
    const int failed = cmocka_run_group_tests(tests, NULL, NULL);
    arena_clear(&arena);
    umount2(directory, MNT_DETACH); /* fails if the test was skipped */
    return rmdir(directory) == 0 ? failed : 1;
}
