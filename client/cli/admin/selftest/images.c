/* Builds the guests' images with make-selftest-image, and uploads them. A build directory is locked while a run or its
 * script uses it, and has a marker file, so that a later run can tell that it is a selftest's and abandoned. */
#include "selftest.h"

#include "client/cli/core/file_transfer.h"
#include "covey/v1/image.pb-c.h"
#include "proto/core/cleanup.h"
#include "proto/core/process.h"
#include "proto/core/program.h"
#include <fcntl.h>
#include <glob.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>

#define DIRECTORY_PREFIX "covey-selftest."
#define DIRECTORY_MARKER "built-by-covey-selftest"
#define BUILDER "share/covey/make-selftest-image"

enum { BUILD_MS_MAX = 30 * 60 * 1000 }; /* includes a download of about 40 MB */

static const char *temporary_directory(void)
{
    const char *given = getenv("TMPDIR");
    return !str_empty(given) ? given : "/var/tmp";
}

static int create_directory(struct selftest *test, struct error *err)
{
    char *path = arena_printf(&test->arena, "%s/" DIRECTORY_PREFIX "XXXXXX", temporary_directory());
    if (mkdtemp(path) == NULL) {
        return error_errno(err, errno, "Cannot create a directory in %s", temporary_directory());
    }
    test->directory = path;
    test->directory_lock = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (test->directory_lock < 0 || flock(test->directory_lock, LOCK_SH) < 0 ||
        mknodat(test->directory_lock, DIRECTORY_MARKER, S_IFREG | 0600, 0) < 0) {
        return error_errno(err, errno, "Cannot use %s", path);
    }
    return STATUS_OK;
}

static int remove_if_abandoned(const char *path, struct error *err)
{
    AUTO(close_descriptor) const int fd = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    struct stat info;
    const bool abandoned = fd >= 0 && fstat(fd, &info) == 0 && info.st_uid == geteuid() &&
                           faccessat(fd, DIRECTORY_MARKER, F_OK, 0) == 0 && flock(fd, LOCK_EX | LOCK_NB) == 0;
    return abandoned ? dir_remove_all(path, err) : STATUS_OK;
}

int selftest__remove_directories(struct selftest *test, struct error *err)
{
    int status = STATUS_OK;
    glob_t found;
    if (test->directory != NULL) {
        status = dir_remove_all(test->directory, err);
        close_descriptor(&test->directory_lock);
        test->directory = NULL;
    }
    if (glob(arena_printf(&test->arena, "%s/" DIRECTORY_PREFIX "??????", temporary_directory()), 0, NULL, &found) ==
        0) {
        for (size_t i = 0; i < found.gl_pathc && status == STATUS_OK; i++) {
            status = remove_if_abandoned(found.gl_pathv[i], err);
        }
    }
    globfree(&found);
    return status;
}

static int find_builder(struct arena *arena, const char **out, struct error *err)
{
    AUTO(free_memory) char *self = realpath("/proc/self/exe", NULL);
    if (self == NULL) {
        return error_errno(err, errno, "Cannot find this program");
    }
    *out = arena_printf(arena, "%.*s/../" BUILDER, (int)(strrchr(self, '/') - self), self);
    return access(*out, X_OK) == 0 ? STATUS_OK : error_errno(err, errno, "Cannot run " BUILDER);
}

static bool is_uninterrupted(int64_t started_ms)
{
    return selftest__interruption() == 0;
}

static int run_builder(struct selftest *test, enum selftest_kind kind, struct error *err)
{
    const char *builder = NULL;
    char cause[PROGRAM_CAUSE_BYTES];
    if (find_builder(&test->arena, &builder, err) != STATUS_OK ||
        (test->directory == NULL && create_directory(test, err) != STATUS_OK)) {
        return (int)err->code;
    }
    selftest__progress(test, "Building the image of the %s", selftest__kind_names[kind]);
    const char *const argv[] = {builder, selftest__kind_names[kind], test->directory, NULL};
    const struct process_limit limit = {.timeout_ms = BUILD_MS_MAX, .may_continue = is_uninterrupted};
    struct process_result result = {0};
    int status = process_run_limited(argv, NULL, NULL, 0, limit, &result, err);
    if (status == STATUS_OK && result.exit_code != 0) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "%s (exit status %d)",
                           program_cause(result.err.data, cause), result.exit_code);
    }
    process_result_free(&result);
    return status;
}

void selftest__build_image(struct selftest *test, enum selftest_kind kind)
{
    struct selftest_image *image = &test->images[kind];
    const char *given = cli_flag(test->cli, "selftest-images");
    struct error err = ERROR_INIT;
    if (given == NULL && run_builder(test, kind, &err) != STATUS_OK) {
        image->problem.detail =
            arena_printf(&test->arena, "this host cannot build the image: %s; see --images", err.text);
        return;
    }
    const char *path =
        arena_printf(&test->arena, "%s/%s.tar.gz", given != NULL ? given : test->directory, selftest__kind_names[kind]);
    if (access(path, R_OK) < 0) {
        image->problem.detail = arena_printf(&test->arena, "%s: %s", path, strerror(errno));
        return;
    }
    image->path = path;
}

static int send_image(struct selftest *test, const char *path, json_t **operation, struct error *err)
{
    Covey__V1__UploadImageRequest part = COVEY__V1__UPLOAD_IMAGE_REQUEST__INIT;
    struct covey_stream *stream = NULL;
    struct error sending = ERROR_INIT;
    AUTO(close_descriptor) const int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return error_errno(err, errno, "%s", path);
    }
    int status = client_stream_open(test->client, "Images/UploadImage", NULL, test->step_ms, &stream, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = client_stream_send(stream,
                                json_pack("{s:{s:s, s:s, s:{s:s}}}", "header", "project", test->project, "filename",
                                          "selftest.tar.gz", "properties", SELFTEST_MARK, test->id),
                                &sending);
    if (status == STATUS_OK) {
        status = cli_send_file(test->cli, stream, &part.base, &part.data, fd, path, "Transferring image", &sending);
    }
    return cli_upload_end(stream, status, &sending, operation, err);
}

void selftest__upload_image(struct selftest *test, enum selftest_kind kind)
{
    AUTO(selftest__release_json) json_t *operation = NULL, *final = NULL;
    struct selftest_image *image = &test->images[kind];
    struct error err = ERROR_INIT;
    if (send_image(test, image->path, &operation, &err) != STATUS_OK ||
        selftest__wait(test, operation, true, &final, &err) != STATUS_OK) {
        image->problem = (struct selftest_result){
            OUTCOME_FAILED, arena_printf(&test->arena, "the import of the image has failed: %s", err.text)};
        return;
    }
    image->fingerprint = arena_strdup(&test->arena, json_text(json_object_get(final, "metadata"), "fingerprint"));
}
