/* See qcow2.h. qemu-img is always told the format, so it never guesses one from the content. Its sandbox has no file
 * that a disk could refer to, even if the check of the header missed a reference. */
#include "qcow2.h"

#include "server/helpers/common/confine.h"
#include "server/helpers/common/sandbox.h"
#include <errno.h>
#include <grp.h>
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/wait.h>
#include <unistd.h>

enum { /* offsets in the header, whose numbers are big-endian */
       AT_VERSION = 4,
       AT_BACKING_FILE = 8,
       AT_SIZE = 24,
       AT_ENCRYPTION = 32,
       AT_INCOMPATIBLE_FEATURES = 72, /* from version 3 on */
};
enum {
    FEATURE_CORRUPT = 1 << 1,
    FEATURE_DATA_FILE = 1 << 2,
    SECTOR_BYTES = 512,
    FREE_BYTES_MIN = 128 << 20,
    EXIT_NO_PROGRAM = 126,
};
#define DISK_BYTES_MAX (INT64_C(64) << 40)
#define MEMORY_BYTES_MAX (INT64_C(2) << 30) /* address space, including the stacks of up to 64 threads */

bool qcow2__has_magic(const uint8_t *header, size_t length)
{
    return length >= AT_VERSION && memcmp(header, "QFI\xfb", AT_VERSION) == 0;
}

static uint64_t read_number(const uint8_t *at, size_t bytes)
{
    uint64_t number = 0;
    for (size_t i = 0; i < bytes; i++) {
        number = number << 8 | at[i];
    }
    return number;
}

/* Returns why the disk is refused, or NULL. */
static const char *find_problem(const uint8_t *header, size_t length)
{
    if (!qcow2__has_magic(header, length)) {
        return "is not in the format qcow2";
    }
    if (length < QCOW2_HEADER_BYTES) {
        return "is truncated";
    }
    const uint64_t version = read_number(header + AT_VERSION, sizeof(uint32_t));
    if (version != 2 && version != 3) {
        return "has an unknown version of the format qcow2";
    }
    const uint64_t features = version == 3 ? read_number(header + AT_INCOMPATIBLE_FEATURES, sizeof(uint64_t)) : 0;
    if (read_number(header + AT_BACKING_FILE, sizeof(uint64_t)) != 0) {
        return "has a backing file, but must be self-contained";
    }
    if ((features & FEATURE_DATA_FILE) != 0) {
        return "has an external data file, but must be self-contained";
    }
    if ((features & FEATURE_CORRUPT) != 0) {
        return "is marked as corrupt";
    }
    return read_number(header + AT_ENCRYPTION, sizeof(uint32_t)) != 0 ? "is encrypted" : NULL;
}

int qcow2__read_header(const uint8_t *header, size_t length, int64_t *disk_bytes, struct error *err)
{
    const char *problem = find_problem(header, length);
    if (problem != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The image's disk %s", problem);
    }
    const uint64_t size = read_number(header + AT_SIZE, sizeof(uint64_t));
    if (size < SECTOR_BYTES || size > DISK_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The image's disk must have between %d bytes and %d TiB",
                         SECTOR_BYTES, (int)(DISK_BYTES_MAX >> 40));
    }
    *disk_bytes = (int64_t)((size + SECTOR_BYTES - 1) / SECTOR_BYTES * SECTOR_BYTES);
    return STATUS_OK;
}

int qcow2__inspect(int file, int64_t *disk_bytes, struct error *err)
{
    uint8_t header[QCOW2_HEADER_BYTES];
    const ssize_t length = pread(file, header, sizeof header, 0);
    if (length < 0) {
        return error_errno(err, errno, "Failed to read the image's disk");
    }
    return qcow2__read_header(header, (size_t)length, disk_bytes, err);
}

int qcow2__check_space(int file, struct error *err)
{
    struct statvfs fs;
    if (fstatvfs(file, &fs) == 0 && (uint64_t)fs.f_bavail * fs.f_frsize < FREE_BYTES_MIN) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "No space left for the image's disk");
    }
    return STATUS_OK;
}

/* ---- qemu-img ---- */

struct conversion {
    const char *const *arguments;
    int output;
    int input_tree, output_tree;
    const struct stat *owner; /* the program runs as the owner of this file; NULL for a user that owns nothing */
    rlim_t output_bytes_max;
};

static int attach_files(const void *ud, struct error *err)
{
    const struct conversion *conversion = ud;
    if (sandbox__attach(conversion->input_tree, "input", true, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sandbox__attach(conversion->output_tree, "output", false, err);
}

static int drop_privileges(const struct stat *owner, struct error *err)
{
    if (owner == NULL || owner->st_uid == 0) {
        return helper__give_up_rights(err);
    }
    if (setgroups(0, NULL) < 0 || setgid(owner->st_gid) < 0 || setuid(owner->st_uid) < 0 ||
        prctl(PR_SET_PDEATHSIG, SIGKILL) < 0) {
        return error_errno(err, errno, "Failed to drop root privileges");
    }
    return STATUS_OK;
}

static int execute_program(const void *ud, int messages, struct error *err)
{
    /* Every arena of the allocator would reserve address space. */
    char *const environment[] = {"LC_ALL=C", "MALLOC_ARENA_MAX=1", NULL};
    const struct conversion *conversion = ud;
    const struct rlimit size = {conversion->output_bytes_max, conversion->output_bytes_max};
    if (dup2(messages, STDOUT_FILENO) < 0 || dup2(messages, STDERR_FILENO) < 0 || setrlimit(RLIMIT_FSIZE, &size) < 0 ||
        close_range(STDERR_FILENO + 1, ~0U, CLOSE_RANGE_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to limit qemu-img");
    }
    if (drop_privileges(conversion->owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    execvpe("qemu-img", (char *const *)conversion->arguments, environment);
    if (errno == ENOENT) {
        _exit(EXIT_NO_PROGRAM);
    }
    return error_errno(err, errno, "Failed to start qemu-img");
}

/* A small, compressed disk can expand until the pool is full. */
static int watch_space(const void *ud, struct error *err)
{
    return qcow2__check_space(((const struct conversion *)ud)->output, err);
}

/* `blamed` is the status for a failure that has no other explanation. */
static int check_result(const struct sandbox *sandbox, enum status blamed, struct error *err)
{
    const int code = WIFEXITED(sandbox->wait_status) ? WEXITSTATUS(sandbox->wait_status) : -1;
    if (code == 0) {
        return STATUS_OK;
    }
    if (code == EXIT_NO_PROGRAM) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The program qemu-img (package qemu-utils) is not installed on this member");
    }
    return error_set(err, blamed, "Failed to convert the disk: %s",
                     sandbox->cause[0] != '\0' ? sandbox->cause : "qemu-img was killed");
}

static int convert(struct conversion *conversion, int input, enum status blamed, struct error *err)
{
    struct sandbox sandbox = {.memory_bytes = MEMORY_BYTES_MAX,
                              .attach = attach_files,
                              .execute = execute_program,
                              .watch = watch_space,
                              .ud = conversion};
    if (fchmod(conversion->output, 0666) < 0) {
        return error_errno(err, errno, "Failed to set the mode of the disk");
    }
    conversion->input_tree = sandbox__clone(input);
    conversion->output_tree = sandbox__clone(conversion->output);
    const bool ran = sandbox__start(&sandbox, err) == STATUS_OK && sandbox__wait(&sandbox, err) == STATUS_OK;
    close(conversion->input_tree);
    close(conversion->output_tree);
    if (!ran || check_result(&sandbox, blamed, err) != STATUS_OK) {
        return (int)err->code;
    }
    return fchmod(conversion->output, 0600) == 0 ? STATUS_OK
                                                 : error_errno(err, errno, "Failed to set the mode of the disk");
}

int qcow2__to_raw(int qcow2, int raw, struct error *err)
{
    static const char *const arguments[] = {"qemu-img", "convert", "-n",     "--target-is-zero", "-f", "qcow2",
                                            "-O",       "raw",     "/input", "/output",          NULL};
    int64_t bytes = 0;
    if (qcow2__inspect(qcow2, &bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (ftruncate(raw, bytes) < 0) {
        return error_errno(err, errno, "This storage pool cannot hold a disk of %lld bytes", (long long)bytes);
    }
    struct conversion conversion = {.arguments = arguments, .output = raw, .output_bytes_max = (rlim_t)bytes};
    return convert(&conversion, qcow2, STATUS_INVALID_ARGUMENT, err);
}

int qcow2__from_raw(int raw, int qcow2, struct error *err)
{
    static const char *const arguments[] = {"qemu-img", "convert", "-f",      "raw", "-O",
                                            "qcow2",    "/input",  "/output", NULL};
    struct stat st;
    if (fstat(raw, &st) < 0) {
        return error_errno(err, errno, "Failed to open the disk");
    }
    struct conversion conversion = {
        .arguments = arguments, .output = qcow2, .owner = &st, .output_bytes_max = RLIM_INFINITY};
    return convert(&conversion, raw, STATUS_INTERNAL, err);
}
