/* The kernel refuses a confined lookup through ".." with EAGAIN if anything on the host is renamed or mounted
 * meanwhile. Callers of helper__open_within() must not see that. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "server/helpers/common/confine.h"
#include <fcntl.h>
#include <linux/openat2.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { RENAMES = 5000 };

static int root;
static atomic_bool renamed;

static void *rename_repeatedly(void *unused)
{
    for (unsigned i = 0; i < RENAMES; i++) {
        renameat(root, i % 2 == 0 ? "even" : "odd", root, i % 2 == 0 ? "odd" : "even");
    }
    atomic_store(&renamed, true);
    return NULL;
}

static void test_lookup_beside_renames(void **state)
{
    char directory[] = "/tmp/covey-open-XXXXXX";
    pthread_t thread;
    unsigned failures = 0;
    assert_non_null(mkdtemp(directory));
    root = open(directory, O_PATH | O_DIRECTORY | O_CLOEXEC);
    assert_int_equal(mkdirat(root, "even", 0700), 0);
    assert_int_equal(mkdirat(root, "inner", 0700), 0);
    assert_int_equal(pthread_create(&thread, NULL, rename_repeatedly, NULL), 0);
    do {
        const int fd = helper__open_within(root, "inner/../../inner", O_PATH, 0, RESOLVE_IN_ROOT);
        failures += fd < 0 || close(fd) != 0;
    } while (!atomic_load(&renamed));
    pthread_join(thread, NULL);
    close(root);
    assert_int_equal(dir_remove_all(directory, ERROR_IGNORED), STATUS_OK);
    assert_int_equal(failures, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_lookup_beside_renames)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
