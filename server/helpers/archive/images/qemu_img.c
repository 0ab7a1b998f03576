/* See qemu_img.h. qemu-img is always told the format, so it never guesses one from the content. Its sandbox has no file
 * that a disk could refer to, even if the check of the header missed a reference. */
#include "qemu_img.h"

#include "server/helpers/common/confine.h"
#include "server/helpers/common/sandbox.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/wait.h>
#include <unistd.h>

enum { FREE_BYTES_MIN = 128 << 20, EXIT_NO_PROGRAM = 126 };
#define MEMORY_BYTES_MAX (INT64_C(2) << 30) /* address space, including the stacks of up to 64 threads */

int qemu_img__check_space(int file, struct error *err)
{
    struct statvfs fs;
    if (fstatvfs(file, &fs) == 0 && (uint64_t)fs.f_bavail * fs.f_frsize < FREE_BYTES_MIN) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "No space left for the disk");
    }
    return STATUS_OK;
}

struct conversion {
    const char *const *arguments;
    int output;
    int input_tree, output_tree;
    const struct stat *owner; /* the program runs as the owner of this file; NULL for a user that owns nothing */
    rlim_t output_bytes_max;
    bool lasts; /* the caller will sync the output */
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
    const struct conversion *conversion = ud;
    if (conversion->lasts) { /* the sync reports errors */
        (void)sync_file_range(conversion->output, 0, 0, SYNC_FILE_RANGE_WRITE);
    }
    return qemu_img__check_space(conversion->output, err);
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

/* Returns qemu-img's name for the first `bytes` of the disk, which the caller frees. The driver "raw" selects a
 * range. */
static char *name_input(const struct disk_file *disk, int64_t bytes)
{
    const int64_t length = (disk->range.length + DISK_SECTOR_BYTES - 1) / DISK_SECTOR_BYTES * DISK_SECTOR_BYTES;
    json_t *node = json_pack("{s:s, s:n, s:{s:s, s:I, s:I, s:{s:s, s:s}}}", "driver", disk->format, "backing", "file",
                             "driver", "raw", "offset", (json_int_t)disk->range.offset, "size", (json_int_t)length,
                             "file", "driver", "file", "filename", "/input");
    if (bytes < disk->bytes) {
        node = json_pack("{s:s, s:I, s:o}", "driver", "raw", "size", (json_int_t)bytes, "file", node);
    }
    char *text = json_dumps(node, JSON_COMPACT);
    if (text == NULL) {
        core_oom();
    }
    char *name = xasprintf("json:%s", text);
    free(text);
    json_decref(node);
    return name;
}

int qemu_img__to_raw(const struct disk_file *disk, int64_t bytes, int raw, struct error *err)
{
    if (ftruncate(raw, bytes) < 0) {
        return error_errno(err, errno, "This storage pool cannot hold a disk of %lld bytes", (long long)bytes);
    }
    if (disk->range.length == 0) {
        return STATUS_OK;
    }
    char *input = name_input(disk, bytes);
    const char *const arguments[] = {"qemu-img", "convert", "-n", "--target-is-zero", "-O", "raw",
                                     input,      "/output", NULL};
    struct conversion conversion = {
        .arguments = arguments, .output = raw, .output_bytes_max = (rlim_t)bytes, .lasts = bytes == disk->bytes};
    const int status = convert(&conversion, disk->range.fd, STATUS_INVALID_ARGUMENT, err);
    free(input);
    return status;
}

int qemu_img__to_qcow2(const struct disk_file *disk, int qcow2, struct error *err)
{
    char *input = name_input(disk, disk->bytes);
    const char *const arguments[] = {"qemu-img", "convert", "-O", "qcow2", input, "/output", NULL};
    struct conversion conversion = {.arguments = arguments, .output = qcow2, .output_bytes_max = RLIM_INFINITY};
    const int status = convert(&conversion, disk->range.fd, STATUS_INVALID_ARGUMENT, err);
    free(input);
    return status;
}

int qemu_img__from_volume(int raw, int qcow2, struct error *err)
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
