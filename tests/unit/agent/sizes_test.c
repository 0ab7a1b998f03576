/* Measuring a directory tree in steps, when a volume is measured again, and the time that measurements may take. */
#include "proto/core/core.h"
#include "server/agent/storage/size_rules.h"
#include "server/agent/storage/tree_size.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

enum { MIB = 1 << 20, FILES = 600, FILE_BYTES = 8192, STEP_US = 10000, SECOND_US = 1000000 };

static int enter_directory(void **state)
{
    char *directory = xstrdup("/tmp/covey-sizes-XXXXXX");
    *state = directory;
    return mkdtemp(directory) != NULL && chdir(directory) == 0 ? dir_make("tree/a/b", 0700, ERROR_IGNORED) : -1;
}

static int remove_directory(void **state)
{
    const int status = dir_remove_all(*state, ERROR_IGNORED);
    free(*state);
    return status;
}

static void create_file(const char *path, off_t allocated, off_t length)
{
    const int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    assert_int_equal(posix_fallocate(fd, 0, allocated), 0);
    assert_int_equal(ftruncate(fd, length), 0);
    close(fd);
}

static void create_many_files(void)
{
    for (int i = 0; i < FILES; i++) {
        char *path = xasprintf("tree/a/b/file-%d", i);
        create_file(path, FILE_BYTES, FILE_BYTES);
        free(path);
    }
}

/* Takes the smallest steps, and destroys the tree. */
static int64_t finish(struct tree_size *tree)
{
    int64_t bytes = 0;
    while (!tree_size__step(tree, 0, &bytes)) {
    }
    tree_size__destroy(tree);
    return bytes;
}

static void links_and_holes_take_no_space(void **state)
{
    create_file("outside", 8L * MIB, 8L * MIB);
    create_file("tree/a/sparse", MIB, 1L << 30);
    assert_int_equal(link("tree/a/sparse", "tree/a/b/second"), 0);
    assert_int_equal(symlink("../outside", "tree/file"), 0);
    assert_int_equal(symlink("..", "tree/up"), 0);
    assert_in_range(finish(tree_size__create("tree")), MIB, MIB + MIB / 8);
    assert_int_equal(finish(tree_size__create("tree/up")), -1);
    assert_int_equal(finish(tree_size__create("missing")), -1);
}

static void each_file_counts_once_across_steps(void **state)
{
    create_many_files();
    assert_in_range(finish(tree_size__create("tree")), FILES * FILE_BYTES, FILES * FILE_BYTES + MIB / 8);
}

/* After any step, a directory leaves the tree, and a link to its new parent takes its place. */
static void moved_directory_does_not_lead_outside(void **state)
{
    create_many_files();
    assert_int_equal(mkdir("elsewhere", 0700), 0);
    create_file("elsewhere/large", 32L * MIB, 32L * MIB);
    bool done = false;
    for (int steps = 1; !done; steps++) {
        struct tree_size *tree = tree_size__create("tree");
        int64_t bytes = 0;
        for (int i = 0; i < steps && !done; i++) {
            done = tree_size__step(tree, 0, &bytes);
        }
        assert_int_equal(rename("tree/a", "elsewhere/a"), 0);
        assert_int_equal(symlink("../elsewhere", "tree/a"), 0);
        if (done) {
            tree_size__destroy(tree);
        } else {
            assert_in_range(finish(tree), 0, 8 * MIB);
        }
        assert_int_equal(unlink("tree/a"), 0);
        assert_int_equal(rename("elsewhere/a", "tree/a"), 0);
    }
}

static void only_changes_cause_measurements(void **state)
{
    const struct size_evidence large = {.is_measured = true, .bytes = 1000L * MIB, .cost_ms = 5000, .age_ms = 60000};
    struct size_evidence now = large;
    now.is_in_use = now.is_wanted = true;
    assert_int_equal(size_rules__decide(&now), SIZE_UNCHANGED);
    now.moved_bytes = MIB;
    assert_int_equal(size_rules__decide(&now), SIZE_KEPT);
    now.moved_bytes = 20L * MIB;
    assert_int_equal(size_rules__decide(&now), SIZE_DUE);
    now.has_generation = true;
    assert_int_equal(size_rules__decide(&now), SIZE_UNCHANGED);
    const struct size_evidence unsynced = {
        .is_measured = true, .is_wanted = true, .is_in_use = true, .has_generation = true, .bytes = MIB};
    assert_int_equal(size_rules__decide(&unsynced), SIZE_DUE);
    now.has_changed = true;
    assert_int_equal(size_rules__decide(&now), SIZE_DUE);

    now = large;
    now.moved_bytes = 20L * MIB;
    assert_int_equal(size_rules__decide(&now), SIZE_UNCHANGED);
    now = (struct size_evidence){.is_frozen = true, .age_ms = 3600L * 1000};
    assert_int_equal(size_rules__decide(&now), SIZE_KEPT);
    now.is_wanted = true;
    assert_int_equal(size_rules__decide(&now), SIZE_DUE);
}

/* A short and a long measurement each take every turn that they get, for 1,000 s. */
static void measurements_share_their_part_of_the_time(void **state)
{
    const int64_t begun_us = 5000L * SECOND_US, span_us = 1000L * SECOND_US;
    struct size_budget budget = {0};
    int64_t spent_us[2] = {0, 0};
    for (int64_t now_us = begun_us; now_us < begun_us + span_us; now_us += STEP_US) {
        const bool is_long = size_budget__wait_ms(&budget, now_us, true) == 0;
        if (is_long || size_budget__wait_ms(&budget, now_us, false) == 0) {
            size_budget__spend(&budget, now_us + STEP_US, STEP_US, is_long);
            spent_us[is_long] += STEP_US;
        }
    }
    const int64_t share_us = span_us / SIZE_TIME_DIVISOR;
    assert_in_range(spent_us[0] + spent_us[1], share_us, share_us + 2L * SECOND_US);
    assert_in_range(spent_us[1], share_us / 4, share_us * 3 / 4);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(links_and_holes_take_no_space, enter_directory, remove_directory),
        cmocka_unit_test_setup_teardown(each_file_counts_once_across_steps, enter_directory, remove_directory),
        cmocka_unit_test_setup_teardown(moved_directory_does_not_lead_outside, enter_directory, remove_directory),
        cmocka_unit_test(only_changes_cause_measurements),
        cmocka_unit_test(measurements_share_their_part_of_the_time),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
