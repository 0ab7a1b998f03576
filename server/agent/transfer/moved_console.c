/* See moved_console.h. */
#include "moved_console.h"

#include "server/agent/instance/logs.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/unsettled_move.h"
#include <errno.h>
#include <fcntl.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <unistd.h>

#define CURRENT "console.log"
#define OLDER CURRENT ".1"
/* A second name of OLDER until it is complete. After a rotation or a clearing it names a file that nobody reads, so
 * writing to it needs no lock. */
#define INCOMPLETE CURRENT ".incomplete"

enum {
    KEPT_BYTES_MAX = 256 << 10, /* as much as the supervisor's two files hold; older output is dropped */
    READ_MS = 5000,             /* for one file; the move's operation is waiting */
};

static const char *const names[] = {OLDER, CURRENT};

static int write_tail(const char *path, int flags, const struct buf *output, struct error *err)
{
    const size_t size = output->len < KEPT_BYTES_MAX ? output->len : KEPT_BYTES_MAX;
    const int file = open(path, flags | O_WRONLY | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (file < 0) {
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to open %s", path);
    }
    errno = ENOSPC; /* for a short write */
    const bool written = (size == 0 || write(file, output->data + output->len - size, size) == (ssize_t)size) &&
                         ftruncate(file, (off_t)size) == 0;
    const int status = written ? STATUS_OK : error_errno(err, errno, "Failed to write %s", path);
    close(file);
    return status;
}

static int remove_file(const char *path, struct error *err)
{
    return unlink(path) == 0 || errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to remove %s", path);
}

static int append_file(const char *path, struct buf *output, struct error *err)
{
    struct buf text = {0};
    const int status = access(path, F_OK) == 0 ? file_read(path, KEPT_BYTES_MAX, &text, err) : STATUS_OK;
    if (text.len > 0) {
        buf_add(output, text.data, text.len);
    }
    buf_free(&text);
    return status;
}

static int join_files(const char *directory, struct buf *output, struct arena *arena, struct error *err)
{
    const char *older = arena_printf(arena, "%s/" OLDER, directory);
    const char *current = arena_printf(arena, "%s/" CURRENT, directory);
    const char *incomplete = arena_printf(arena, "%s/" INCOMPLETE, directory);
    if (access(incomplete, F_OK) == 0) {
        return STATUS_OK;
    }
    if (dir_make(directory, 0700, err) != STATUS_OK || append_file(older, output, err) != STATUS_OK ||
        append_file(current, output, err) != STATUS_OK || write_tail(older, O_CREAT, output, err) != STATUS_OK ||
        remove_file(current, err) != STATUS_OK) {
        return (int)err->code;
    }
    return link(older, incomplete) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to create %s", incomplete);
}

int moved_console__prepare(const char *directory, struct error *err)
{
    struct buf output = {0};
    struct arena arena;
    arena_init(&arena);
    const int status = join_files(directory, &output, &arena, err);
    arena_clear(&arena);
    buf_free(&output);
    return status;
}

int moved_console__update(const char *directory, const struct buf *output, bool last, struct error *err)
{
    char *incomplete = xasprintf("%s/" INCOMPLETE, directory);
    int status = write_tail(incomplete, 0, output, err);
    if (status == STATUS_OK && last) {
        status = remove_file(incomplete, err);
    }
    free(incomplete);
    return status;
}

void moved_console__expect(struct host *host, const InstanceSpec *spec)
{
    struct error err = ERROR_INIT;
    char *directory = logs__folder(host, spec);
    if (moved_console__prepare(directory, &err) != STATUS_OK) {
        log_warn("instance.logs", "instance=%s error=\"%s\"", spec->name, err.text);
    }
    free(directory);
}

/* One response holds a whole file. Only OLDER may be missing: otherwise the source has removed its logs. */
static int fetch_output(struct rpc_channel *channel, InstanceSpec *source, struct buf *output, struct arena *arena,
                        struct error *err)
{
    static_assert((int)KEPT_BYTES_MAX <= (int)LOG_READ_BYTES, "ReadLog returns a whole file");
    for (size_t i = 0; i < countof(names); i++) {
        Covey__Internal__V1__LogRequest request = COVEY__INTERNAL__V1__LOG_REQUEST__INIT;
        ProtobufCMessage *answer = NULL;
        struct error why = ERROR_INIT;
        request.spec = source;
        request.file = (char *)names[i];
        const int status = rpc_unary(channel, "covey.internal.v1.Agent", "ReadLog", &request.base, &answer, arena,
                                     &(struct rpc_options){.timeout_ms = READ_MS}, &why);
        const Covey__Internal__V1__ReadLogResponse *file = (const void *)answer;
        if (status == STATUS_OK && file->data.len > 0) {
            buf_add(output, file->data.data, file->data.len);
        } else if (status != STATUS_OK && (status != STATUS_NOT_FOUND || !str_eq(names[i], OLDER))) {
            *err = why;
            return status;
        }
    }
    return STATUS_OK;
}

/* Before the decision, the source's supervisor may not have written the guest's last output yet. */
static bool is_settled(const struct host *host, const InstanceSpec *spec)
{
    char *key = instances__key(spec->project, spec->name);
    const bool settled = unsettled_move__admit(host, key, NULL, ERROR_IGNORED) == STATUS_OK;
    free(key);
    return settled;
}

int moved_console__pull(struct host *host, const Covey__Internal__V1__PullInstanceRequest *request, struct error *err)
{
    if (instances__check_spec(request->spec, err) != STATUS_OK ||
        instances__check_spec(request->source, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct host_config *config = &host->config;
    struct rpc_channel *channel = config->channel != NULL ? config->channel(config->ud, request->address) : NULL;
    if (channel == NULL) {
        return error_set(err, STATUS_UNAVAILABLE, "Cluster member at %s cannot be reached", request->address);
    }
    const bool last = is_settled(host, request->spec);
    char *directory = logs__folder(host, request->spec);
    struct buf output = {0};
    struct arena arena;
    arena_init(&arena);
    int status = fetch_output(channel, request->source, &output, &arena, err);
    if (status == STATUS_OK) {
        status = moved_console__update(directory, &output, last, err);
    }
    arena_clear(&arena);
    buf_free(&output);
    free(directory);
    rpc_channel_unref(channel);
    return status;
}
