/* See console_follow.h. The files stay open, and their positions are what has been sent. */
#include "console_follow.h"

#include "server/core/base/bytes.h"

#include <sys/stat.h>
#include <unistd.h>

enum { POLL_MS = 200, FILES = 2 };

static int send_rest(struct rpc_call *call, int fd, struct error *err)
{
    struct stat file;
    if (fd < 0 || fstat(fd, &file) < 0) {
        return STATUS_OK;
    }
    off_t sent = lseek(fd, 0, SEEK_CUR);
    if (sent > file.st_size) { /* the log has been cleared */
        sent = lseek(fd, 0, SEEK_SET);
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
        status = send_rest(call, log->fds[i], err);
        for (size_t k = 0; k < FILES; k++) {
            if (is_same_file(log->fds[i], next.fds[k])) {
                lseek(next.fds[k], lseek(log->fds[i], 0, SEEK_CUR), SEEK_SET);
            }
        }
    }
    if (status == STATUS_OK && exists(log) && !exists(&next)) {
        status = error_set(err, STATUS_ABORTED, "The log has ended: the instance was moved, rebuilt or deleted");
    }
    host_console_close(log);
    *log = next;
    return status;
}

int console_follow(struct rpc_call *call, const Covey__Internal__V1__InstanceSpec *spec, struct host_console_log *log,
                   struct error *err)
{
    while (!rpc_call_cancelled(call)) {
        if (!background_pause(POLL_MS)) {
            return error_set(err, STATUS_UNAVAILABLE, "The instance's cluster member is shutting down");
        }
        if (send_news(call, spec, log, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
