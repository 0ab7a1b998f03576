/* The test of whether a volume is entirely empty. */
#include "proto/core/core.h"
#include "server/agent/storage/emptiness.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

static int enter_volume(void **state)
{
    char *folder = xstrdup("/tmp/covey-emptiness-XXXXXX");
    *state = folder;
    return mkdtemp(folder) != NULL && chdir(folder) == 0 ? 0 : -1;
}

static int remove_volume(void **state)
{
    const int status = dir_remove_all(*state, ERROR_IGNORED);
    free(*state);
    return status;
}

static void directories_are_no_contents(void **state)
{
    assert_int_equal(emptiness__examine(*state, false), CONTENTS_UNKNOWN);
    assert_int_equal(dir_make("rootfs/var/spool", 0700, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(dir_make("rootfs/lost+found", 0700, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(symlink("rootfs", "metadata.yaml"), 0);
    assert_int_equal(emptiness__examine(*state, false), CONTENTS_EMPTY);
    assert_int_equal(symlink("..", "rootfs/var/spool/link"), 0);
    assert_int_equal(emptiness__examine(*state, false), CONTENTS_PRESENT);
}

static void zeros_are_no_contents(void **state)
{
    assert_int_equal(mkdir("rootfs", 0700), 0);
    assert_int_equal(emptiness__examine(*state, true), CONTENTS_UNKNOWN);
    const int disk = open("rootfs/root.img", O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    assert_int_equal(ftruncate(disk, 1 << 30), 0);
    assert_int_equal(emptiness__examine(*state, true), CONTENTS_EMPTY);
    assert_int_equal(pwrite(disk, "\0", 1, 1 << 20), 1);
    assert_int_equal(emptiness__examine(*state, true), CONTENTS_EMPTY);
    assert_int_equal(pwrite(disk, "x", 1, (1 << 30) - 1), 1);
    assert_int_equal(emptiness__examine(*state, true), CONTENTS_PRESENT);
    close(disk);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(directories_are_no_contents, enter_volume, remove_volume),
        cmocka_unit_test_setup_teardown(zeros_are_no_contents, enter_volume, remove_volume),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
