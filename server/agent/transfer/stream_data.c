/* See stream_data.h. */
#include "stream_data.h"

#include "changes.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/worker.h"
#include "transfer_log.h"
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

/* The list is in memory, so that an instance can leave a host whose disks are full. */
static FILE *open_list(struct error *err)
{
    const int fd = memfd_create("flags", MFD_CLOEXEC);
    if (fd < 0) {
        error_errno(err, errno, "Failed to create the list of flags");
        return NULL;
    }
    FILE *list = fdopen(fd, "w+");
    if (list == NULL) {
        core_oom();
    }
    return list;
}

/* ---- pipes between the driver's thread and the call ---- */

struct driver_pipe {
    const struct pool *pool;
    const char *path, *before;
    int pipe;
    struct error err;
};

static void *send_main(void *ud)
{
    struct driver_pipe *end = ud;
    end->pool->driver->stream_send(end->path, end->before, end->pipe, &end->err);
    close(end->pipe);
    return NULL;
}

static void *receive_main(void *ud)
{
    struct driver_pipe *end = ud;
    const struct storage_driver *driver = end->pool->driver;
    if (driver->stream_receive_volume != NULL) {
        driver->stream_receive_volume(end->pool, end->path, end->before, end->pipe, &end->err);
    } else if (driver->volume_make(end->pool, end->path, 0, &end->err) == STATUS_OK) {
        driver->stream_receive(end->path, end->pipe, &end->err);
    }
    close(end->pipe);
    return NULL;
}

static int open_pipe(int ends[2], struct error *err)
{
    if (pipe2(ends, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to create a pipe");
    }
    if (fcntl(ends[0], F_SETPIPE_SZ, TRANSFER_PIPE_BYTES) < 0) {
        log_debug("stream.pipe", "errno=%d", errno); /* the default size works, but is slower */
    }
    return STATUS_OK;
}

static int start_driver_thread(pthread_t *thread, void *(*run)(void *end), struct driver_pipe *end, int ours,
                               struct error *err)
{
    if (pthread_create(thread, NULL, run, end) == 0) {
        return STATUS_OK;
    }
    close(ours);
    close(end->pipe);
    return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
}

/* ---- the source ---- */

static int forward_from_pipe(int pipe, struct sync_talk *talk, int64_t *bytes, struct error *err)
{
    uint8_t *data = xmalloc(TRANSFER_CHUNK_BYTES);
    int status = STATUS_OK;
    for (ssize_t n = 1; n != 0 && status == STATUS_OK;) {
        n = read(pipe, data, TRANSFER_CHUNK_BYTES);
        if (n > 0) {
            status = sync__write(talk, data, (size_t)n, err);
            *bytes += n;
            crash_point("fetch:half");
        } else if (n < 0 && errno != EINTR) {
            status = error_errno(err, errno, "Failed to read a volume's stream");
        }
    }
    free(data);
    return status;
}

static int send_copy(const struct pool *pool, const char *still, const char *before, struct sync_talk *talk,
                     struct error *err)
{
    int ends[2];
    pthread_t thread;
    if (open_pipe(ends, err) != STATUS_OK) {
        return err->code;
    }
    struct driver_pipe end = {.pool = pool, .path = still, .before = before, .pipe = ends[1], .err = ERROR_INIT};
    if (start_driver_thread(&thread, send_main, &end, ends[0], err) != STATUS_OK) {
        return err->code;
    }
    int64_t bytes = 0;
    int status = forward_from_pipe(ends[0], talk, &bytes, err);
    close(ends[0]); /* makes the thread exit */
    pthread_join(thread, NULL);
    if (status == STATUS_OK && end.err.code != STATUS_OK) {
        *err = end.err;
    }
    log_transfer("stream.sent", "bytes=%lld difference=%d", (long long)bytes, before != NULL);
    return status == STATUS_OK && end.err.code == STATUS_OK ? sync__write(talk, NULL, 0, err) : (int)err->code;
}

int stream_data__send(const struct pool *pool, const struct stream_copy *before, const struct stream_copy *next,
                      bool flags, struct sync_talk *talk, struct error *err)
{
    int status = send_copy(pool, next->still, before != NULL ? before->still : NULL, talk, err);
    if (status != STATUS_OK || !flags || pool->driver->stream_list_flags == NULL) {
        return status;
    }
    FILE *list = open_list(err);
    if (list == NULL) {
        return (int)err->code;
    }
    status = pool->driver->stream_list_flags(before, next, list, err);
    if (status == STATUS_OK) {
        (void)lseek(fileno(list), 0, SEEK_SET); /* cannot fail in memory */
        status = changes__send_data(talk->call, fileno(list), &(int64_t){0}, err);
    }
    (void)fclose(list);
    return status;
}

/* ---- the target ---- */

/* Sets *cut if the call failed, rather than this member. */
static int forward_to_pipe(int pipe, struct sync_talk *talk, bool *cut, struct error *err)
{
    const uint8_t *data = NULL;
    size_t len = 0;
    int status = STATUS_OK;
    do {
        status = sync__read(talk, &data, &len, err);
        *cut = status != STATUS_OK;
        if (status == STATUS_OK && len > 0 && worker__write(pipe, data, len) < 0) {
            status = error_errno(err, errno, "Failed to receive a volume");
        }
    } while (status == STATUS_OK && len > 0);
    return status;
}

int stream_data__receive(const struct pool *pool, const char *folder, const char *before, struct sync_talk *talk,
                         bool *cut, struct error *err)
{
    int ends[2];
    pthread_t thread;
    if (open_pipe(ends, err) != STATUS_OK) {
        return err->code;
    }
    struct driver_pipe end = {.pool = pool, .path = folder, .before = before, .pipe = ends[0], .err = ERROR_INIT};
    if (start_driver_thread(&thread, receive_main, &end, ends[1], err) != STATUS_OK) {
        return err->code;
    }
    int status = forward_to_pipe(ends[1], talk, cut, err);
    close(ends[1]);
    pthread_join(thread, NULL);
    if (end.err.code != STATUS_OK && !*cut) { /* the driver's error explains the broken pipe */
        *err = end.err;
        return err->code;
    }
    return status;
}

int stream_data__receive_flags(const struct pool *pool, const char *path, struct sync_talk *talk, struct error *err)
{
    if (pool->driver->stream_set_flags == NULL) {
        return STATUS_OK;
    }
    FILE *list = open_list(err);
    if (list == NULL) {
        return (int)err->code;
    }
    int status = changes__receive_data(talk->call, fileno(list), &(bool){false}, err);
    if (status == STATUS_OK && lseek(fileno(list), 0, SEEK_CUR) > 0) {
        (void)lseek(fileno(list), 0, SEEK_SET); /* cannot fail in memory */
        status = pool->driver->stream_set_flags(path, list, err);
    }
    (void)fclose(list);
    return status;
}
