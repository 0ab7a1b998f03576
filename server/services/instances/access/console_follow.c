/* See console_follow.h. The files stay open, and their positions are what has been sent. */
#include "console_follow.h"

#include "covey/internal/v1/instance.pb-c.h"
#include "covey/v1/image.pb-c.h"
#include "server/core/base/bytes.h"
#include "server/core/base/cluster_calls.h"
#include "server/helpers/common/console_index.h"

#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    POLL_MS = 100,
    POLLS_PER_LOCATION = 10,
    FILES = 2,
    DEFAULT_BYTES_MAX = 256 << 10,
    BLOCK_BYTES = 8192,
    POSITION_NEW_LOG = 1, /* precedes the positions of every log, so a request for it selects everything */
};

/* Returns 0 without an index. */
static int64_t first_position(const struct host_console_log *log, size_t file)
{
    return console_record_read(log->indexes[file], 0).position;
}

static int send_position(struct rpc_call *call, const struct host_console_log *log, size_t file, int64_t offset,
                         struct error *err)
{
    Covey__V1__ExportImageResponse message = COVEY__V1__EXPORT_IMAGE_RESPONSE__INIT;
    message.position = first_position(log, file) + offset;
    return message.position != offset ? rpc_send(call, &message.base, err) : STATUS_OK;
}

/* Announces that a log follows from its first byte on. An empty log has no other position to continue at. */
static int send_new_log(struct rpc_call *call, struct error *err)
{
    Covey__V1__ExportImageResponse message = COVEY__V1__EXPORT_IMAGE_RESPONSE__INIT;
    message.position = POSITION_NEW_LOG;
    return rpc_send(call, &message.base, err);
}

/* ---- selecting: offsets count from the beginning of the older file ---- */

static int64_t find_tail(const struct host_console_log *log, int64_t lines)
{
    char block[BLOCK_BYTES];
    const int64_t total = log->sizes[0] + log->sizes[1];
    int64_t end = total;
    while (end > 0 && lines > 0) {
        const size_t file = end > log->sizes[0];
        const int64_t within = end - (file == 1 ? log->sizes[0] : 0), count = MIN(within, BLOCK_BYTES);
        if (pread(log->fds[file], block, (size_t)count, within - count) != count) {
            break; /* it has been cleared */
        }
        for (int64_t i = count; i > 0; i--, end--) {
            if (block[i - 1] == '\n' && end < total && --lines == 0) {
                return end;
            }
        }
    }
    return end;
}

/* The clock may have been set back, so the records are not sorted. */
static int64_t find_time(const struct host_console_log *log, int64_t unix_s)
{
    int64_t offset = 0;
    for (size_t file = 0; file < FILES; offset += log->sizes[file++]) {
        struct console_record record;
        for (int64_t i = 0; (record = console_record_read(log->indexes[file], i)).position != 0; i++) {
            if (record.unix_s >= unix_s) {
                return offset + record.position - first_position(log, file);
            }
        }
    }
    return offset;
}

static int select_offset(const Covey__V1__InstanceConsoleLogRequest *request, const struct host_console_log *log,
                         int64_t *out, struct error *err)
{
    const int64_t total = log->sizes[0] + log->sizes[1], first = first_position(log, 1);
    int64_t lines = -1;
    if (!str_empty(request->tail) && !str_eq(request->tail, "all") &&
        parse_i64(request->tail, 0, INT64_MAX, &lines) != 0) {
        return error_invalid(err, "tail", "tail: must be a number of lines, or \"all\"");
    }
    if (request->since < 0 || request->position < 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s: must not be negative",
                         request->since < 0 ? "since" : "position");
    }
    if (request->since > 0 && total > 0 && log->indexes[1] < 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "since: only an application that was started with the key oci.streams records times");
    }
    if (request->position > 0) { /* a position of another log selects all of this one */
        *out = first > 0 && request->position - first <= log->sizes[1] ? request->position - first + log->sizes[0] : 0;
    } else if (request->since > 0 || !str_empty(request->tail)) {
        const int64_t by_time = request->since > 0 ? find_time(log, request->since) : 0,
                      by_lines = lines >= 0 ? find_tail(log, lines) : 0;
        *out = MAX(by_time, by_lines);
    } else {
        *out = total - DEFAULT_BYTES_MAX;
    }
    *out = MIN(MAX(*out, 0), total);
    return STATUS_OK;
}

int console_send(struct rpc_call *call, const Covey__V1__InstanceConsoleLogRequest *request,
                 const struct host_console_log *log, struct error *err)
{
    int64_t offset = 0;
    if (select_offset(request, log, &offset, err) != STATUS_OK ||
        bytes_send_name(call, CONSOLE_LOG, log->sizes[0] + log->sizes[1] - offset, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (request->follow && offset == 0 && log->fds[0] < 0 && (log->sizes[1] == 0 || first_position(log, 1) != 0) &&
        send_new_log(call, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < FILES; i++) {
        const int64_t skipped = MIN(offset, log->sizes[i]);
        offset -= skipped;
        lseek(log->fds[i], skipped, SEEK_SET);
        if ((request->follow && offset == 0 && send_position(call, log, i, skipped, err) != STATUS_OK) ||
            bytes_send(call, log->fds[i], log->sizes[i] - skipped, 0, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- following ---- */

static int send_rest(struct rpc_call *call, const struct host_console_log *log, size_t index, struct error *err)
{
    const int fd = log->fds[index];
    struct stat file;
    if (fd < 0 || fstat(fd, &file) < 0) {
        return STATUS_OK;
    }
    off_t sent = lseek(fd, 0, SEEK_CUR);
    if (sent > file.st_size) { /* the log has been cleared */
        sent = lseek(fd, 0, SEEK_SET);
    }
    if (sent == 0 && file.st_size > 0 && send_position(call, log, index, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    return bytes_send(call, fd, file.st_size - sent, 0, err);
}

static bool is_same_file(int one, int other)
{
    struct stat a, b;
    return one >= 0 && other >= 0 && fstat(one, &a) == 0 && fstat(other, &b) == 0 && a.st_ino == b.st_ino;
}

static bool exists(const struct host_console_log *log)
{
    return log->fds[0] >= 0 || log->fds[1] >= 0;
}

static int send_news(struct rpc_call *call, const Covey__Internal__V1__InstanceSpec *spec, struct host_console_log *log,
                     struct error *err)
{
    struct host_console_log next;
    if (host_console_open(the_daemon->host, spec, &next, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    for (size_t i = 0; i < FILES && status == STATUS_OK; i++) {
        status = send_rest(call, log, i, err);
        for (size_t k = 0; k < FILES; k++) {
            if (is_same_file(log->fds[i], next.fds[k])) {
                lseek(next.fds[k], lseek(log->fds[i], 0, SEEK_CUR), SEEK_SET);
            }
        }
    }
    if (status == STATUS_OK && exists(log) && !exists(&next)) {
        status = error_set(err, STATUS_ABORTED, "The log has ended: the instance was moved, rebuilt or deleted");
    } else if (status == STATUS_OK && exists(log) && next.fds[0] < 0 && !is_same_file(log->fds[1], next.fds[1])) {
        status = send_new_log(call, err);
    }
    host_console_close(log);
    *log = next;
    return status;
}

/* Without a log, no file shows that the instance has left. The wait continues if the leader cannot be reached. */
static int check_location(struct rpc_call *call, const Covey__Internal__V1__InstanceSpec *spec, struct error *err)
{
    Covey__Internal__V1__LocateInstanceRequest request = COVEY__INTERNAL__V1__LOCATE_INSTANCE_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    struct arena arena;
    arena_init(&arena);
    request.project = spec->project;
    request.name = spec->name;
    const int status = ask_cluster(call, "covey.internal.v1.Instances", "LocateInstance", &request.base, &response,
                                   &arena, ERROR_IGNORED);
    const Covey__Internal__V1__LocateInstanceResponse *now = (const void *)response;
    const bool has_left =
        status == STATUS_NOT_FOUND ||
        (status == STATUS_OK && (now->member != daemon_id(the_daemon) || !str_eq(now->spec->volume, spec->volume)));
    arena_clear(&arena);
    return has_left ? error_set(err, STATUS_ABORTED, "The log has ended: the instance was moved, rebuilt or deleted")
                    : STATUS_OK;
}

int console_follow(struct rpc_call *call, const Covey__Internal__V1__InstanceSpec *spec, struct host_console_log *log,
                   struct error *err)
{
    for (unsigned polls = 1; !rpc_call_cancelled(call); polls++) {
        if (!background_pause(POLL_MS)) {
            return error_set(err, STATUS_UNAVAILABLE, "The instance's cluster member is shutting down");
        }
        if (send_news(call, spec, log, err) != STATUS_OK ||
            (!exists(log) && polls % POLLS_PER_LOCATION == 0 && check_location(call, spec, err) != STATUS_OK)) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
