/* See state_file.h. */
#include "state_file.h"

#include "machine_state.h"
#include "proto/core/passing.h"
#include "server/agent/qemu/generated_cds.h"
#include "server/agent/qemu/hardware/hardware_parts.h"
#include "server/agent/storage/machine_volume.h"
#include "server/model/machines/machine_state_keys.h"
#include "state_volumes.h"
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#define STREAM_NAME MACHINE_STATE_NAME
#define RECORD_NAME MACHINE_STATE_NAME ".json"
#define NEW_RECORD_NAME MACHINE_STATE_NAME ".json.new"
#define DRIVER_FILE "root-driver" /* in the run-time directory, because a host that shuts down has no specification */
#define LOADING_FILE "loading-state" /* in the run-time directory, until the loaded state has been deleted */

enum {
    CHUNK_BYTES = 1 << 20,
    RECORD_BYTES_MAX = 1 << 20,
    DRIVER_BYTES_MAX = 64,
    /* Besides the memory, the stream has a header for each page, the video memory, the firmware and the devices. */
    HEADER_DIVISOR = 256,
    DEVICE_BYTES_MAX = 64 << 20,
};

static int open_directory(const char *volume, struct error *err)
{
    char *path = xasprintf("%s/rootfs", volume);
    const int fd = open(path, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    if (fd < 0) {
        error_errno(err, errno, "Failed to open %s", path);
    }
    free(path);
    return fd;
}

static bool write_all(int fd, const char *data, size_t size)
{
    for (size_t done = 0; done < size;) {
        const ssize_t count = write(fd, data + done, size - done);
        if (count < 0 && errno != EINTR) {
            return false;
        }
        done += count > 0 ? (size_t)count : 0;
    }
    return true;
}

/* ---- saving ---- */

/* QEMU does not get the file itself. It could fill the pool, and would go on writing after the daemon has died. */
struct recorder {
    int socket, file;
    int64_t bytes_left;
    int failure; /* an errno value */
};

static void *record_stream(void *ud)
{
    struct recorder *recorder = ud;
    char *chunk = xmalloc(CHUNK_BYTES);
    for (ssize_t count = 1; count != 0 && recorder->failure == 0;) {
        count = recv(recorder->socket, chunk, CHUNK_BYTES, MSG_WAITALL);
        if (count > recorder->bytes_left) {
            recorder->failure = EFBIG;
        } else if (count < 0 ? errno != EINTR : !write_all(recorder->file, chunk, (size_t)count)) {
            recorder->failure = errno;
        }
        recorder->bytes_left -= count > 0 ? count : 0;
    }
    shutdown(recorder->socket, SHUT_RDWR);
    free(chunk);
    return NULL;
}

static int write_stream(struct host *host, const char *key, int file, int64_t bytes_max, struct error *err)
{
    int ends[2];
    pthread_t thread = 0;
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) < 0) {
        return error_errno(err, errno, "Failed to create a socket");
    }
    struct recorder recorder = {.socket = ends[0], .file = file, .bytes_left = bytes_max};
    const int refusal = pthread_create(&thread, NULL, record_stream, &recorder);
    int status = STATUS_OK;
    if (refusal == 0) {
        status = machine_state__save(host, key, ends[1], err);
        shutdown(ends[1], SHUT_WR);
        pthread_join(thread, NULL);
    }
    close(ends[0]);
    close(ends[1]);
    const int failure = refusal != 0 ? refusal : recorder.failure;
    if (failure != 0 || (status == STATUS_OK && fsync(file) < 0)) {
        return error_errno(err, failure != 0 ? failure : errno, "Failed to write to the root volume");
    }
    return status;
}

static int64_t largest_stream(const json_t *layout)
{
    const json_t *modules = json_object_get(layout, "modules");
    int64_t bytes = hardware__number(layout, "memory");
    for (size_t i = 0; i < json_array_size(modules); i++) {
        bytes += hardware__number(json_array_get(modules, i), "size");
    }
    return bytes + bytes / HEADER_DIVISOR + DEVICE_BYTES_MAX;
}

static int make_space(const struct host *host, const char *key, const char *volume, int64_t bytes, struct error *err)
{
    char *path = runtime_file(host, key, DRIVER_FILE);
    struct buf name = {0};
    const bool known = file_read(path, DRIVER_BYTES_MAX, &name, err) == STATUS_OK;
    const struct pool pool = {.driver = known ? driver__find(name.data, err) : NULL};
    buf_free(&name);
    free(path);
    return pool.driver != NULL ? machine_volume__make_space(&pool, volume, bytes, err) : (int)err->code;
}

static const char *find_root_volume(const struct host *host, const char *key, struct arena *arena)
{
    json_t *parts = devices__recorded(host, key, "now");
    const char *volume = NULL;
    for (size_t i = 0; i < json_array_size(parts); i++) {
        if (hardware__flag(json_array_get(parts, i), "root")) {
            volume = arena_strdup(arena, part_text(json_array_get(parts, i), "directory"));
        }
    }
    json_decref(parts);
    return volume;
}

static json_t *read_limits(const struct host *host, const char *key)
{
    char *path = runtime_file(host, key, RUNTIME_LIMITS_FILE);
    json_t *limits = json_load_file(path, 0, NULL);
    json_t *size = json_pack("{s:I, s:I}", "cpus", (json_int_t)hardware__number(limits, "cpus"), "memory",
                             (json_int_t)hardware__number(limits, "memory"));
    json_decref(limits);
    free(path);
    return size;
}

static int write_record(const char *volume, const json_t *record, struct error *err)
{
    int file = -1;
    if (machine_volume__open_file(volume, NEW_RECORD_NAME, &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = json_dumpfd(record, file, JSON_COMPACT) == 0 && fsync(file) == 0
                           ? STATUS_OK
                           : error_errno(err, errno, "Failed to write to the root volume");
    close(file);
    return status;
}

int state_file__write(struct host *host, const char *key, const char *run, struct arena *arena, const char **volume,
                      struct error *err)
{
    json_t *layout = NULL;
    int file = -1;
    *volume = find_root_volume(host, key, arena);
    if (*volume == NULL) {
        return error_set(err, STATUS_INTERNAL, "The record of the instance's devices is missing");
    }
    if (state_file__discard(*volume, err) != STATUS_OK ||
        machine_state__describe(host, key, &layout, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *record = json_pack("{s:s, s:o, s:o}", "run", run, "layout", layout, "limits", read_limits(host, key));
    const bool written = make_space(host, key, *volume, largest_stream(layout), err) == STATUS_OK &&
                         machine_volume__open_file(*volume, STREAM_NAME, &file, err) == STATUS_OK &&
                         write_stream(host, key, file, largest_stream(layout), err) == STATUS_OK &&
                         state_volumes__record(host, key, record, err) == STATUS_OK &&
                         write_record(*volume, record, err) == STATUS_OK;
    if (file >= 0) {
        close(file);
    }
    json_decref(record);
    return written ? STATUS_OK : (int)err->code;
}

int state_file__commit(const char *volume, struct error *err)
{
    const int directory = open_directory(volume, err);
    if (directory < 0) {
        return (int)err->code;
    }
    const int status = renameat(directory, NEW_RECORD_NAME, directory, RECORD_NAME) == 0 && fsync(directory) == 0
                           ? STATUS_OK
                           : error_errno(err, errno, "Failed to complete the machine's saved state");
    close(directory);
    return status;
}

int state_file__discard(const char *volume, struct error *err)
{
    static const char *const names[] = {RECORD_NAME, NEW_RECORD_NAME, STREAM_NAME};
    const int directory = open_directory(volume, err);
    int status = directory >= 0 ? STATUS_OK : (int)err->code;
    for (size_t i = 0; i < countof(names) && status == STATUS_OK; i++) {
        if (unlinkat(directory, names[i], 0) == 0 ? fsync(directory) < 0 : errno != ENOENT) {
            status = error_errno(err, errno, "Failed to delete the machine's saved state");
        }
    }
    if (directory >= 0) {
        close(directory);
    }
    if (status == STATUS_OK) {
        generated_cds__discard(volume);
    }
    return status;
}

/* ---- loading ---- */

json_t *state_file__find(const char *volume, const char *run)
{
    char *path = xasprintf("%s/rootfs/" RECORD_NAME, volume);
    const int file = open(path, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC);
    struct stat st;
    json_t *record = NULL;
    if (file >= 0 && fstat(file, &st) == 0 && S_ISREG(st.st_mode) && st.st_size <= RECORD_BYTES_MAX) {
        record = json_loadfd(file, 0, NULL);
    }
    if (file >= 0) {
        close(file);
    }
    free(path);
    if (str_empty(run) || !str_eq(part_text(record, "run"), run)) {
        json_decref(record);
        return NULL;
    }
    return record;
}

static int mark_loading(const struct runtime_start *start, bool on, struct error *err)
{
    const char *path = arena_printf(start->view->arena, "%s/" LOADING_FILE, start->directory);
    if (on) {
        return file_write_passing(path, "", 0, 0600, err);
    }
    return unlink(path) == 0 || errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to remove %s", path);
}

bool state_file__is_loading(const struct host *host, const char *key)
{
    char *path = runtime_file(host, key, LOADING_FILE);
    const bool exists = access(path, F_OK) == 0;
    free(path);
    return exists;
}

int state_file__load(const struct runtime_start *start, void *ud, struct error *err)
{
    struct host *host = start->view->host;
    json_t *limits = read_limits(host, start->view->key);
    const bool same_size = json_equal(limits, json_object_get(ud, "limits")) != 0;
    int file = -1;
    json_decref(limits);
    if (!same_size) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "limits.cpu or limits.memory has changed");
    }
    if (state_volumes__check(host, start->view->key, ud, err) != STATUS_OK ||
        mark_loading(start, true, err) != STATUS_OK ||
        machine_volume__open_file(start->volume, STREAM_NAME, &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int reader = open(arena_printf(start->view->arena, "/proc/self/fd/%d", file), O_RDONLY | O_CLOEXEC);
    const int status = reader >= 0 ? machine_state__load(start, reader, err)
                                   : error_errno(err, errno, "Failed to open the machine's saved state");
    close(file);
    if (reader >= 0) {
        close(reader);
    }
    if (status != STATUS_OK) {
        return status;
    }
    crash_point("state:loaded");
    if (state_file__discard(start->volume, err) != STATUS_OK || mark_loading(start, false, err) != STATUS_OK) {
        return (int)err->code;
    }
    return machine_state__resume(host, start->view->key, false, err);
}

int state_file__begin_run(const struct runtime_start *start, struct error *err)
{
    const char *driver = start->view->spec->pool->driver;
    char run[37];
    uuid_new(run);
    devices__decide(start->view, "vm", "run", run);
    if (mark_loading(start, false, err) != STATUS_OK ||
        file_write_passing(arena_printf(start->view->arena, "%s/" DRIVER_FILE, start->directory), driver,
                           strlen(driver), 0600, err) != STATUS_OK) {
        return (int)err->code;
    }
    return start->arrival == NULL ? state_file__discard(start->volume, err) : STATUS_OK;
}
