/* Unmounting a volume frees its device, although another mount namespace has a private copy of the mount. */
#include "server/agent/storage/drivers/disks.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
/* clang-format off */
#include <cmocka.h>
/* clang-format on */
#include <sched.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/wait.h>
#include <unistd.h>

enum { MOUNTS_BYTES_MAX = 16 << 20 };

/* Starts a process that stays where a helper is just before it changes its root directory. */
static pid_t copy_mounts(void)
{
    const pid_t pid = fork();
    int status = 0;
    assert_true(pid >= 0);
    if (pid == 0) {
        if (unshare(CLONE_NEWNS) == 0 && mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) == 0) {
            raise(SIGSTOP);
        }
        _exit(0);
    }
    assert_int_equal(waitpid(pid, &status, WUNTRACED), pid);
    assert_true(WIFSTOPPED(status));
    return pid;
}

static bool has_mount(pid_t pid, const char *root)
{
    char *path = xasprintf("/proc/%d/mounts", (int)pid);
    struct buf text = {0};
    assert_int_equal(file_read(path, MOUNTS_BYTES_MAX, &text, ERROR_IGNORED), STATUS_OK);
    const bool found = strstr(text.data, root) != NULL;
    buf_free(&text);
    free(path);
    return found;
}

static void test_copies_end_too(void **state)
{
    if (geteuid() != 0) {
        skip();
    }
    char volume[] = "/tmp/covey-own-mount-XXXXXX";
    const struct own_mount memory = {(char *)"none", (char *)"tmpfs", (char *)"size=4k"};
    assert_non_null(mkdtemp(volume));
    char *root = xasprintf("%s/rootfs", volume);
    assert_int_equal(own_mount__begin(volume, &memory, ERROR_IGNORED), STATUS_OK);

    const pid_t helper = copy_mounts();
    const bool before = has_mount(helper, root);
    const int status = own_mount__end(volume, ERROR_IGNORED);
    const bool after = has_mount(helper, root);
    kill(helper, SIGKILL);
    waitpid(helper, NULL, 0);

    assert_int_equal(status, STATUS_OK);
    assert_int_equal(rmdir(root), 0);
    assert_int_equal(rmdir(volume), 0);
    free(root);
    assert_true(before);
    assert_false(after);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_copies_end_too)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
