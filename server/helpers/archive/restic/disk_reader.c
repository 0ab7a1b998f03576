/* `disk-read-files` answers the daemon's requests for the files in one disk (disk_reader_wire.h). A guest has written
 * that disk, so it is parsed by the kernel of libguestfs's virtual machine. That machine and the library run in a
 * sandbox without privileges or a network, and this process has never had the keys of a target. */
#include "guest_files.h"
#include "proto/core/cleanup.h"
#include "proto/core/file_name.h"
#include "proto/core/program.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/common/confine.h"
#include "server/helpers/common/disk_reader_wire.h"
#include "server/helpers/common/sandbox.h"
#include <fcntl.h>
#include <glob.h>
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <sys/mount.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

enum { BUILD_MS_MAX = 10 * 60 * 1000, BUILD_OUTPUT_BYTES_MAX = 1 << 20, PROCESSES_MAX = 4096 };
#define ADDRESS_SPACE_BYTES (INT64_C(6) << 30)   /* QEMU reserves much more than the machine's memory */
#define BUILD_FREE_BYTES_MIN (UINT64_C(2) << 30) /* the state directory must not become full */
#define MACHINE_MIB "768"
#define TEMPORARY_SPACE "size=2g,mode=1777" /* for the replay of journals, and for long directories */

struct reader {
    struct guest_files *files;
    int disk, appliance; /* mounts for the sandbox */
    int requests, replies;
    bool emulates;
};

/* ---- the appliance: the kernel and the root disk of that machine ---- */

static bool find_recipe(glob_t *out)
{
    return glob("/usr/lib{,64,/*-linux-*}/guestfs/supermin.d", GLOB_BRACE, NULL, out) == 0;
}

/* supermin uses only the host's packages, and builds again after they have changed. */
static int run_supermin(const char *recipe, const char *appliance, struct error *err)
{
    const char *const argv[] = {"supermin", "--build", "--if-newer", "--copy-kernel", "--format",
                                "ext2",     recipe,    "-o",         appliance,       NULL};
    struct process_result result = {0};
    int status =
        process_run(argv, (const char *const *)environ, NULL, BUILD_OUTPUT_BYTES_MAX, BUILD_MS_MAX, &result, err);
    if (status == STATUS_OK && result.exit_code != 0) {
        char cause[PROGRAM_CAUSE_BYTES];
        status = error_set(err, STATUS_FAILED_PRECONDITION, "%s", program_cause(result.err.data, cause));
    }
    process_result_free(&result);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Failed to build the machine of libguestfs");
}

/* With that file, libguestfs takes the directory as it is. */
static int open_appliance(const char *appliance, int *tree, struct error *err)
{
    static const char *const names[] = {"kernel", "initrd", "root", "README.fixed"};
    AUTO(close_descriptor) int directory = open(appliance, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool is_readable = directory >= 0 && fchmod(directory, 0755) == 0 &&
                       (mknodat(directory, "README.fixed", S_IFREG | 0644, 0) == 0 || errno == EEXIST);
    for (size_t i = 0; i < countof(names) && is_readable; i++) {
        is_readable = fchmodat(directory, names[i], 0644, 0) == 0;
    }
    *tree = is_readable ? sandbox__clone(directory) : -1;
    return *tree >= 0 ? STATUS_OK : error_errno(err, errno, "Failed to open the machine of libguestfs");
}

static int prepare_appliance(const json_t *in, int *tree, struct error *err)
{
    const char *cache = helper__text(in, "appliance");
    AUTO(free_memory) char *appliance = xasprintf("%s/appliance", cache);
    AUTO(globfree) glob_t recipes = {0};
    if (!find_recipe(&recipes)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "This member's libguestfs lacks its directory supermin.d");
    }
    if (dir_make(cache, 0700, err) != STATUS_OK) {
        return (int)err->code;
    }
    AUTO(close_descriptor) int lock = open(cache, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (lock < 0 || flock(lock, LOCK_EX) < 0) {
        return error_errno(err, errno, "Failed to lock %s", cache);
    }
    AUTO(free_memory) char *pattern = xasprintf("%s.*", appliance);
    AUTO(globfree) glob_t unfinished = {0};
    for (size_t i = 0; (i > 0 || glob(pattern, 0, NULL, &unfinished) == 0) && i < unfinished.gl_pathc; i++) {
        dir_remove_all(unfinished.gl_pathv[i], ERROR_IGNORED); /* of a build that was killed; it only takes space */
    }
    struct statvfs space;
    const bool has_space = fstatvfs(lock, &space) < 0 || space.f_bavail * space.f_frsize >= BUILD_FREE_BYTES_MIN;
    if (!has_space && access(appliance, F_OK) < 0) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The machine of libguestfs needs %d GiB of free space in %s",
                         (int)(BUILD_FREE_BYTES_MIN >> 30), cache);
    }
    if (has_space && run_supermin(recipes.gl_pathv[0], appliance, err) != STATUS_OK) {
        return (int)err->code;
    }
    return open_appliance(appliance, tree, err);
}

/* ---- in the sandbox ---- */

/* The host's /dev/kvm may belong to a group. Without it, the machine is emulated. */
static bool add_devices(bool emulates)
{
    static const char *const paths[] = {"/dev/null", "/dev/urandom", "/dev/kvm"};
    bool added = mount("none", "dev", "tmpfs", MS_NOSUID | MS_NOEXEC, "size=4k,mode=0755") == 0;
    for (size_t i = 0; i < countof(paths) && added; i++) {
        struct stat st;
        const char *inside = paths[i] + 1;
        if (stat(paths[i], &st) < 0 || (emulates && str_eq(paths[i], "/dev/kvm"))) {
            continue;
        }
        /* A host that is a container may create no devices. */
        added = mknod(inside, S_IFCHR, st.st_rdev) == 0
                    ? chmod(inside, 0666) == 0
                    : mknod(inside, S_IFREG, 0) == 0 && mount(paths[i], inside, NULL, MS_BIND, NULL) == 0;
    }
    return added;
}

static int attach_files(const void *ud, struct error *err)
{
    const struct reader *reader = ud;
    if (sandbox__attach(reader->disk, "disk", true, err) != STATUS_OK ||
        sandbox__attach(reader->appliance, "appliance", true, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool added = add_devices(reader->emulates) && mkdir("tmp", 0755) == 0 && mkdir("proc", 0755) == 0 &&
                       mkdir("var", 0755) == 0 && symlink("/tmp", "var/tmp") == 0 &&
                       mount("none", "tmp", "tmpfs", MS_NOSUID | MS_NODEV | MS_NOEXEC, TEMPORARY_SPACE) == 0 &&
                       mount("proc", "proc", "proc", MS_NOSUID | MS_NODEV | MS_NOEXEC, NULL) == 0;
    return added ? STATUS_OK : error_errno(err, errno, "Failed to create the root directory of the sandbox");
}

static int answer_request(struct guest_files *files, const json_t *request, json_t *answer, struct buf *data,
                          struct error *err)
{
    AUTO(free_memory) char *path = file_name_from_text(helper__text(request, "path"));
    AUTO(free_memory) char *name = file_name_from_text(helper__text(request, "name"));
    AUTO(free_memory) char *after = file_name_from_text(helper__text(request, "after"));
    const int64_t length = helper__number(request, "length", 0);
    if (length > 0) {
        return guest_files__read(files, path, helper__number(request, "offset", 0), (size_t)length, data, err);
    }
    return guest_files__list(files, path, name, after, answer, err);
}

/* Takes `answer`. */
static bool send_reply(FILE *replies, json_t *answer, const struct buf *data)
{
    AUTO(free_memory) char *text = json_dumps(answer, JSON_COMPACT);
    json_decref(answer);
    const struct disk_reader_reply reply = {text != NULL ? (uint32_t)strlen(text) : 0, (uint32_t)data->len};
    return text != NULL && fwrite(&reply, sizeof reply, 1, replies) == 1 && fputs(text, replies) >= 0 &&
           (data->len == 0 || fwrite(data->data, data->len, 1, replies) == 1) && fflush(replies) == 0;
}

/* Returns when the daemon closes a pipe, or the machine has ended. `opening` is the result of guest_files__open(). */
static void serve_requests(struct guest_files *files, const struct error *opening, FILE *requests, FILE *replies)
{
    AUTO(free_memory) char *line = NULL;
    size_t capacity = 0;
    while (getline(&line, &capacity, requests) > 0) {
        json_t *request = json_loads(line, 0, NULL), *answer = json_object();
        AUTO(buf_free) struct buf data = {0};
        struct error err = *opening;
        if (err.code != STATUS_OK || answer_request(files, request, answer, &data, &err) != STATUS_OK) {
            json_decref(answer);
            answer = helper__error_answer(&err);
            data.len = 0;
        }
        json_decref(request);
        if (!send_reply(replies, answer, &data) || files->handle == NULL ||
            files->library.is_ready(files->handle) != 1) {
            return;
        }
    }
}

static int run_reader(const void *ud, int messages, struct error *err)
{
    static const char *const environment[][2] = {{"PATH", "/usr/bin"},
                                                 {"TMPDIR", "/tmp"},
                                                 {"MALLOC_ARENA_MAX", "1"},
                                                 {"LIBGUESTFS_BACKEND", "direct"},
                                                 {"LIBGUESTFS_PATH", "/appliance"},
                                                 {"LIBGUESTFS_MEMSIZE", MACHINE_MIB}};
    const struct reader *reader = ud;
    const struct rlimit processes = {PROCESSES_MAX, PROCESSES_MAX};
    FILE *requests = fdopen(reader->requests, "r"), *replies = fdopen(reader->replies, "w");
    bool is_prepared = requests != NULL && replies != NULL && dup2(messages, STDOUT_FILENO) >= 0 &&
                       dup2(messages, STDERR_FILENO) >= 0 && setrlimit(RLIMIT_NPROC, &processes) == 0 &&
                       close(reader->disk) == 0 && close(reader->appliance) == 0 && clearenv() == 0;
    for (size_t i = 0; i < countof(environment) && is_prepared; i++) {
        is_prepared = setenv(environment[i][0], environment[i][1], true) == 0;
    }
    if (!is_prepared) {
        return error_errno(err, errno, "Failed to prepare the reader of the disk");
    }
    if (helper__give_up_rights(err) != STATUS_OK) {
        return (int)err->code;
    }
    guest_files__open(reader->files, "/disk", err); /* each reply has the error */
    serve_requests(reader->files, err, requests, replies);
    _exit(0);
}

/* Input: "disk" (leads to a mount of that file that is attached nowhere), "requests" and "replies" (the pipes),
 * "emulates", and "appliance" (a directory that keeps the machine). */
int helper__disk_read_files(const json_t *in, json_t *out, struct error *err)
{
    struct guest_files files = {0};
    struct reader reader = {.files = &files,
                            .emulates = json_is_true(json_object_get(in, "emulates")),
                            .disk = open(helper__text(in, "disk"), O_PATH | O_CLOEXEC),
                            .requests = open(helper__text(in, "requests"), O_RDONLY | O_CLOEXEC),
                            .replies = open(helper__text(in, "replies"), O_WRONLY | O_CLOEXEC)};
    struct sandbox sandbox = {
        .memory_bytes = ADDRESS_SPACE_BYTES, .attach = attach_files, .execute = run_reader, .ud = &reader};
    if (reader.disk < 0 || reader.requests < 0 || reader.replies < 0) {
        return error_errno(err, errno, "Failed to open the disk or its pipes");
    }
    if (guestfs_library__load(&files.library, err) != STATUS_OK ||
        prepare_appliance(in, &reader.appliance, err) != STATUS_OK || sandbox__start(&sandbox, err) != STATUS_OK ||
        sandbox__wait(&sandbox, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sandbox.wait_status == 0 ? STATUS_OK
                                    : error_set(err, STATUS_INTERNAL, "The reader of the disk has failed: %s",
                                                *sandbox.cause != '\0' ? sandbox.cause : "it was killed");
}
