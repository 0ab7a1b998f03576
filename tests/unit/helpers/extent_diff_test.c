/* Compares the answers of extent_diff.h with the bytes of clones on real file systems in loop files. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "server/helpers/common/extent_diff.h"
#include <fcntl.h>
#include <linux/fs.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/wait.h>
#include <unistd.h>

enum { BLOCK = 4096, FILE_BYTES = 1 << 20, CHANGE_BYTES_MAX = 40000, ROUNDS = 150, IMAGE_MIB = 320, PATH_BYTES = 128 };

struct file_system {
    const char *type, *options;
    char directory[PATH_BYTES];
};

static void run(const char *const argv[])
{
    int status = 0;
    const pid_t child = fork();
    if (child == 0) {
        execvp(argv[0], (char *const *)argv);
        _exit(1);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
}

/* The image has no name afterwards, so the unmount frees it. */
static int mount_new(struct file_system *fs)
{
    char image[] = "/var/tmp/covey-extents-XXXXXX", program[PATH_BYTES];
    if (geteuid() != 0) {
        skip();
    }
    const int fd = mkstemp(image);
    assert_int_equal(ftruncate(fd, (off_t)IMAGE_MIB << 20), 0);
    close(fd);
    snprintf(fs->directory, sizeof fs->directory, "/tmp/covey-extents-XXXXXX");
    assert_non_null(mkdtemp(fs->directory));
    snprintf(program, sizeof program, "mkfs.%s", fs->type);
    run((const char *[]){program, "-q", image, NULL});
    run((const char *[]){"mount", "-o", fs->options, image, fs->directory, NULL});
    assert_int_equal(unlink(image), 0);
    return open(fs->directory, O_RDONLY | O_DIRECTORY);
}

static int unmount(void **state)
{
    struct file_system *fs = *state;
    if (fs->directory[0] != '\0') {
        umount2(fs->directory, MNT_DETACH);
        rmdir(fs->directory);
    }
    return 0;
}

static size_t below(size_t limit)
{
    return (size_t)random() % limit;
}

static int create_file(int directory)
{
    const int fd = openat(directory, ".", O_RDWR | O_TMPFILE, 0600);
    assert_true(fd >= 0);
    return fd;
}

static int clone_file(int directory, int original)
{
    const int fd = create_file(directory);
    assert_int_equal(ioctl(fd, FICLONE, original), 0);
    return fd;
}

static void write_bytes(int fd, size_t offset, size_t length, bool compressible)
{
    uint8_t *data = malloc(length);
    memset(data, (int)below(255) + 1, length);
    for (size_t i = 0; i < length; i += compressible ? 64 : 1) {
        data[i] = (uint8_t)random();
    }
    assert_int_equal(pwrite(fd, data, length, (off_t)offset), length);
    free(data);
}

static size_t size_of(int fd)
{
    const off_t size = lseek(fd, 0, SEEK_END);
    assert_true(size >= 0);
    return size > 0 ? (size_t)size : 0;
}

static void write_mapped(int fd)
{
    const size_t size = size_of(fd);
    if (size > 0) {
        uint8_t *map = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
        assert_ptr_not_equal(map, MAP_FAILED);
        map[below(size)] ^= 1;
        munmap(map, size);
    }
}

/* Gives a block the address that `before` has at another offset, as a deduplication may. */
static void share_other_block(int fd, int before)
{
    const size_t blocks = size_of(before) / BLOCK;
    if (blocks > 0) {
        const struct file_clone_range range = {before, below(blocks) * BLOCK, BLOCK, below(blocks) * BLOCK};
        assert_int_equal(ioctl(fd, FICLONERANGE, &range), 0);
    }
}

/* Nothing is flushed, so most changes are still in the page cache when the files are compared. */
static void change_randomly(int fd, int before)
{
    const size_t offset = below(FILE_BYTES), length = below(CHANGE_BYTES_MAX) + 1;
    static const int modes[] = {0, FALLOC_FL_KEEP_SIZE, FALLOC_FL_ZERO_RANGE,
                                FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE};
    const size_t kind = below(10);
    if (kind < 4) {
        assert_int_equal(fallocate(fd, modes[kind], (off_t)offset, (off_t)length), 0);
    } else if (kind == 4) {
        assert_int_equal(ftruncate(fd, (off_t)(below(4) == 0 ? below(BLOCK) : offset)), 0);
    } else if (kind == 5) {
        write_mapped(fd);
    } else if (kind == 6) {
        share_other_block(fd, before);
    } else {
        write_bytes(fd, offset, kind == 7 ? 4 * length : length, below(2) == 0);
    }
}

static uint8_t *read_all(int fd)
{
    uint8_t *data = malloc(size_of(fd) + 1);
    assert_int_equal(pread(fd, data, size_of(fd), 0), size_of(fd));
    return data;
}

/* Returns the number of bytes that the answer has proven equal. */
static size_t check_answer(int before, int after, uint64_t unit)
{
    struct extent_diff diff;
    assert_true(extent_diff_find(before, after, unit, &diff));
    uint8_t *old = read_all(before), *new = read_all(after);
    const size_t old_size = size_of(before), size = size_of(after);
    size_t at = 0, equal = 0;
    for (size_t i = 0; i <= diff.count; i++) {
        const size_t end = i < diff.count ? diff.ranges[i].offset : size;
        assert_true(end >= at && end <= size);
        if (end > at) {
            assert_true(end <= old_size);
            assert_int_equal(memcmp(old + at, new + at, end - at), 0);
            assert_false(extent_diff_touches(&diff, at, end - at));
        }
        equal += end - at;
        if (i < diff.count) {
            assert_int_equal(end % unit, 0);
            at = end + diff.ranges[i].length;
            assert_true(extent_diff_touches(&diff, end, 1) && extent_diff_touches(&diff, at - 1, 1));
        }
    }
    free(old);
    free(new);
    extent_diff_free(&diff);
    return equal;
}

static void test_no_change_is_missed(void **state)
{
    const int directory = mount_new(*state), file = create_file(directory);
    size_t equal = 0;
    write_bytes(file, 0, FILE_BYTES, false);
    for (int round = 0; round < ROUNDS; round++) {
        const int before = clone_file(directory, file);
        for (size_t left = below(5); left > 0; left--) {
            change_randomly(file, before);
        }
        equal += check_answer(before, file, round % 2 == 0 ? 1 : 16 * BLOCK);
        check_answer(file, before, 1);
        close(before); /* its blocks are used again */
    }
    assert_true(equal > (size_t)ROUNDS * FILE_BYTES / 20);
}

/* The file has several times as many extents as one request returns. */
static void test_only_changed_blocks_differ(void **state)
{
    enum { EXTENTS = 2000, STEP = 2 * BLOCK };
    const int directory = mount_new(*state), file = create_file(directory);
    struct extent_diff diff;
    write_bytes(file, 0, (size_t)EXTENTS * STEP, false);
    for (off_t at = BLOCK; at < (off_t)EXTENTS * STEP; at += STEP) {
        assert_int_equal(fallocate(file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, at, BLOCK), 0);
    }
    const int before = clone_file(directory, file);
    assert_int_equal(check_answer(before, file, 1), (size_t)EXTENTS * STEP);
    write_bytes(file, (size_t)1500 * STEP + 7, 1, false);
    assert_true(extent_diff_find(before, file, 1, &diff));
    assert_int_equal(diff.count, 1);
    assert_int_equal(diff.ranges[0].offset, (size_t)1500 * STEP);
    assert_int_equal(diff.ranges[0].length, BLOCK);
    extent_diff_free(&diff);
}

/* Two new file systems give their first files the same addresses. */
static void test_two_file_systems_cannot_tell(void **state)
{
    struct file_system other = *(struct file_system *)*state;
    const int directories[] = {mount_new(*state), mount_new(&other)};
    int files[2];
    struct extent_diff diff;
    unmount(&(void *){&other});
    for (size_t i = 0; i < 2; i++) {
        files[i] = create_file(directories[i]);
        write_bytes(files[i], 0, FILE_BYTES, false);
    }
    assert_false(extent_diff_find(files[0], files[1], 1, &diff));
    assert_int_equal(diff.count, 0);
}

static void test_other_kinds_cannot_tell(void **state)
{
    const int file = create_file(mount_new(*state));
    struct extent_diff diff;
    write_bytes(file, 0, BLOCK, false);
    assert_false(extent_diff_find(file, file, 1, &diff));
}

#define ON(test, type, options)                                                                                        \
    {                                                                                                                  \
#test ": " type " " options, test, NULL, unmount, &(struct file_system)                                        \
        {                                                                                                              \
            type, options, ""                                                                                          \
        }                                                                                                              \
    }

int main(void)
{
    const char *seed = getenv("COVEY_SEED");
    srandom(seed != NULL ? (unsigned)strtoul(seed, NULL, 10) : 1);
    if (geteuid() == 0 && (unshare(CLONE_NEWNS) < 0 || mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) < 0)) {
        return 1;
    }
    const struct CMUnitTest tests[] = {
        ON(test_no_change_is_missed, "xfs", "loop"),
        ON(test_no_change_is_missed, "btrfs", "loop"),
        ON(test_no_change_is_missed, "btrfs", "loop,compress-force=zstd"),
        ON(test_no_change_is_missed, "btrfs", "loop,nodatacow"),
        ON(test_only_changed_blocks_differ, "xfs", "loop"),
        ON(test_only_changed_blocks_differ, "btrfs", "loop"),
        ON(test_two_file_systems_cannot_tell, "xfs", "loop"),
        ON(test_two_file_systems_cannot_tell, "btrfs", "loop"),
        ON(test_other_kinds_cannot_tell, "ext4", "loop"),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
