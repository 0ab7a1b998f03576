/* See readers.h. Each reader has a thread that runs its helper. The callers take turns on its pipes. */
#include "readers.h"

#include "proto/core/cleanup.h"
#include "proto/core/json_text.h"
#include "proto/core/speedup.h"
#include "proto/rpc/rpc.h"
#include "server/agent/system/acceleration.h"
#include "server/agent/system/step.h"
#include "server/agent/system/threads.h"
#include "server/helpers/common/disk_reader_wire.h"
#include <fcntl.h>
#include <poll.h>
#include <string.h>

enum {
    READERS_MAX = 2, /* each takes about 1 GiB of memory */
    USERS_MAX = 16,  /* of one reader */
    IDLE_MS = 3 * 60 * 1000,
    REPLY_MS_MAX = 15 * 60 * 1000, /* the first reply may need the machine to be built, and emulated */
    FREE_MS_MAX = 30 * 1000,       /* for an idle reader to end */
    WAIT_SLICE_MS = 200,
};

enum reader_phase { READER_RUNNING, READER_STOPPING, READER_ENDED };

struct restic_reader {
    struct host *host;
    char *name; /* of the repository, the snapshot and the volume */
    json_t *repository, *in;
    int requests[2], replies[2];

    /* Protected by the lock. */
    enum reader_phase phase;
    unsigned users;
    int64_t used_ms;
    bool is_busy;         /* a caller has the pipes */
    struct error failure; /* once it has ended */

    /* Belongs to the caller that has the pipes. */
    int64_t reply_until_ms; /* not 0 while a reply is outstanding, also that for a caller who has left */
};

static struct {
    pthread_once_t once;
    struct waitable_lock lock;
    struct restic_reader *slots[READERS_MAX]; /* the readers that have not ended */
} readers = {.once = PTHREAD_ONCE_INIT};

static void init_lock(void)
{
    waitable_lock_init(&readers.lock);
}

static void lock_readers(void)
{
    pthread_once(&readers.once, init_lock);
    pthread_mutex_lock(&readers.lock.mutex);
}

static void unlock_readers(void)
{
    pthread_cond_broadcast(&readers.lock.changed);
    pthread_mutex_unlock(&readers.lock.mutex);
}

static int check_call(const struct host *host, struct rpc_call *call, struct error *err)
{
    if (host->stopping) {
        return error_set(err, STATUS_UNAVAILABLE, "The daemon is shutting down");
    }
    return rpc_call_cancelled(call) ? error_set(err, STATUS_CANCELLED, "The request was cancelled") : STATUS_OK;
}

/* ---- the life of a reader ---- */

static void destroy_reader(struct restic_reader *reader)
{
    for (size_t i = 0; i < 2; i++) {
        close_descriptor(&reader->requests[i]);
        close_descriptor(&reader->replies[i]);
    }
    json_decref(reader->repository);
    json_decref(reader->in);
    free(reader->name);
    free(reader);
}

/* The caller holds the lock. */
static void destroy_if_unused(struct restic_reader *reader)
{
    if (reader->phase == READER_ENDED && reader->users == 0) {
        destroy_reader(reader);
    }
}

static int watch_reader(void *ud, const struct restic_progress *progress, struct error *err)
{
    struct restic_reader *reader = ud;
    lock_readers();
    if (reader->users == 0 && time_mono_ms() - reader->used_ms > speedup_shorten(IDLE_MS)) {
        reader->phase = READER_STOPPING;
    }
    const bool stops = reader->phase == READER_STOPPING;
    unlock_readers();
    return stops ? error_set(err, STATUS_UNAVAILABLE, "The reader of the disk was stopped; try again") : STATUS_OK;
}

static void run_reader(struct host *host, void *arg)
{
    struct restic_reader *reader = arg;
    struct error err = ERROR_INIT;
    const struct restic_job job = {.repository = reader->repository,
                                   .command = "restic-serve-disk",
                                   .in = json_incref(reader->in),
                                   .watch = watch_reader,
                                   .ud = reader};
    if (restic_run(host, &job, NULL, &err) == STATUS_OK) {
        error_set(&err, STATUS_UNAVAILABLE, "The reader of the disk has ended");
    }
    lock_readers();
    for (size_t i = 0; i < READERS_MAX; i++) {
        readers.slots[i] = readers.slots[i] == reader ? NULL : readers.slots[i];
    }
    reader->phase = READER_ENDED;
    reader->failure = err;
    destroy_if_unused(reader);
    unlock_readers();
}

static json_t *describe_job(const struct restic_reader *reader, const json_t *record, const json_t *volume)
{
    json_t *inner =
        json_pack("{s:o, s:o, s:o}", "requests", json_sprintf("/proc/%d/fd/%d", (int)getpid(), reader->requests[0]),
                  "replies", json_sprintf("/proc/%d/fd/%d", (int)getpid(), reader->replies[1]), "appliance",
                  json_sprintf("%s/restic/reader", reader->host->state_dir));
    bool emulates = false;
    const bool lacks_kvm = acceleration_choose(&emulates, ERROR_IGNORED) != STATUS_OK;
    json_object_set_new(inner, "emulates", json_boolean(emulates || lacks_kvm));
    return json_pack("{s:s, s:s, s:O*, s:O*, s:o}", "snapshot", json_text(record, "snapshot"), "prefix",
                     json_text(volume, "prefix"), "disk_bytes", json_object_get(volume, "disk_bytes"), "disks",
                     json_object_get(record, "disks"), "reader", inner);
}

/* The caller holds the lock, and fills `host` and `name` of `wanted`. */
static int start_reader(const struct restic_reader *wanted, const struct restic_upload *backup, const json_t *volume,
                        struct restic_reader **slot, struct error *err)
{
    struct restic_reader *reader = xmalloc(sizeof *reader);
    *reader = (struct restic_reader){.host = wanted->host,
                                     .name = xstrdup(wanted->name),
                                     .repository = json_deep_copy(backup->repository),
                                     .requests = {-1, -1},
                                     .replies = {-1, -1}};
    int status = STATUS_OK;
    if (pipe2(reader->requests, O_CLOEXEC | O_NONBLOCK) < 0 || pipe2(reader->replies, O_CLOEXEC) < 0) {
        status = error_errno(err, errno, "Failed to create a pipe");
    } else {
        reader->in = describe_job(reader, backup->record, volume);
        status = host__thread(reader->host, run_reader, reader, err);
    }
    if (status != STATUS_OK) {
        destroy_reader(reader);
        return status;
    }
    *slot = reader;
    return STATUS_OK;
}

/* Returns the slot of the running reader with this name, or else an empty one, or NULL. The caller holds the lock. */
static struct restic_reader **find_slot(const char *name)
{
    struct restic_reader **empty = NULL;
    for (struct restic_reader **slot = readers.slots; slot < readers.slots + READERS_MAX; slot++) {
        if (*slot == NULL) {
            empty = slot;
        } else if ((*slot)->phase == READER_RUNNING && str_eq((*slot)->name, name)) {
            return slot;
        }
    }
    return empty;
}

/* Returns false if no slot will become empty. The caller holds the lock. */
static bool stop_idlest(void)
{
    struct restic_reader *idlest = NULL;
    for (size_t i = 0; i < READERS_MAX; i++) {
        struct restic_reader *reader = readers.slots[i];
        if (reader->phase == READER_STOPPING) {
            return true;
        }
        if (reader->users == 0 && (idlest == NULL || reader->used_ms < idlest->used_ms)) {
            idlest = reader;
        }
    }
    if (idlest != NULL) {
        idlest->phase = READER_STOPPING;
    }
    return idlest != NULL;
}

static int open_locked(const struct restic_reader *wanted, const struct restic_upload *backup, const json_t *volume,
                       struct rpc_call *call, struct restic_reader **out, struct error *err)
{
    const int64_t until_ms = time_mono_ms() + (int64_t)FREE_MS_MAX * host_patience;
    struct restic_reader **slot = NULL;
    while ((slot = find_slot(wanted->name)) == NULL) {
        if (!stop_idlest() || time_mono_ms() > until_ms) {
            return error_set(err, STATUS_RESOURCE_EXHAUSTED,
                             "This member is already reading the files of %d other disks; try again later",
                             READERS_MAX);
        }
        if (check_call(wanted->host, call, err) != STATUS_OK) {
            return (int)err->code;
        }
        waitable_lock_wait(&readers.lock, WAIT_SLICE_MS);
    }
    if (*slot == NULL && start_reader(wanted, backup, volume, slot, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((*slot)->users == USERS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "%d requests are already reading this disk", USERS_MAX);
    }
    (*slot)->users++;
    *out = *slot;
    return STATUS_OK;
}

int restic_reader_open(struct host *host, const struct restic_upload *backup, const json_t *volume,
                       struct rpc_call *call, struct restic_reader **out, struct error *err)
{
    AUTO(free_memory)
    char *name = xasprintf("%s %s %s", json_text(backup->repository, "location"), json_text(backup->record, "snapshot"),
                           json_text(volume, "prefix"));
    lock_readers();
    const int status = open_locked(&(struct restic_reader){.host = host, .name = name}, backup, volume, call, out, err);
    unlock_readers();
    return status;
}

void restic_reader_close(struct restic_reader **reader)
{
    if (*reader == NULL) {
        return;
    }
    lock_readers();
    (*reader)->users--;
    (*reader)->used_ms = time_mono_ms();
    destroy_if_unused(*reader);
    unlock_readers();
    *reader = NULL;
}

/* ---- requests ---- */

static void stop_reader(struct restic_reader *reader)
{
    lock_readers();
    reader->phase = reader->phase == READER_RUNNING ? READER_STOPPING : reader->phase;
    unlock_readers();
}

static int check_reader(const struct restic_reader *reader, struct error *err)
{
    lock_readers();
    const struct error failure = reader->failure;
    pthread_mutex_unlock(&readers.lock.mutex);
    if (failure.code != STATUS_OK) {
        *err = failure;
        return (int)err->code;
    }
    if (time_mono_ms() > reader->reply_until_ms) {
        return error_set(err, STATUS_DEADLINE_EXCEEDED, "The reader of the disk has not answered for %d minutes",
                         REPLY_MS_MAX / 60000);
    }
    return STATUS_OK;
}

static bool has_input(const struct restic_reader *reader)
{
    return poll(&(struct pollfd){.fd = reader->replies[0], .events = POLLIN}, 1, WAIT_SLICE_MS) > 0;
}

static int receive_bytes(const struct restic_reader *reader, void *data, size_t length, struct error *err)
{
    for (size_t done = 0; done < length;) {
        const ssize_t n = has_input(reader) ? read(reader->replies[0], (char *)data + done, length - done) : 0;
        if (n > 0) {
            done += (size_t)n;
        } else if (check_reader(reader, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int receive_reply(const struct restic_reader *reader, json_t **answer, struct buf *data, struct error *err)
{
    struct disk_reader_reply reply = {0};
    if (receive_bytes(reader, &reply, sizeof reply, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (reply.json_bytes > DISK_READER_JSON_BYTES_MAX || reply.data_bytes > DISK_READER_DATA_BYTES_MAX) {
        return error_set(err, STATUS_INTERNAL, "The reader of the disk has sent too much");
    }
    AUTO(free_memory) char *text = xmalloc(reply.json_bytes + 1);
    data->len = 0;
    if (receive_bytes(reader, text, reply.json_bytes, err) != STATUS_OK ||
        receive_bytes(reader, buf_grow(data, reply.data_bytes), reply.data_bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    *answer = json_loadb(text, reply.json_bytes, 0, NULL);
    return *answer != NULL ? STATUS_OK : error_set(err, STATUS_INTERNAL, "The reader of the disk has sent no JSON");
}

/* A caller can leave only between two replies. After any other failure, the pipe is out of step. */
static int await_reply(struct restic_reader *reader, struct rpc_call *call, json_t **answer, struct buf *data,
                       struct error *err)
{
    int status = STATUS_OK;
    while (status == STATUS_OK && !has_input(reader)) {
        if (check_call(reader->host, call, err) != STATUS_OK) {
            return (int)err->code;
        }
        status = check_reader(reader, err);
    }
    if (status != STATUS_OK || receive_reply(reader, answer, data, err) != STATUS_OK) {
        stop_reader(reader);
        return (int)err->code;
    }
    reader->reply_until_ms = 0;
    return STATUS_OK;
}

static int exchange(struct restic_reader *reader, struct rpc_call *call, const json_t *request, json_t **answer,
                    struct buf *data, struct error *err)
{
    if (reader->reply_until_ms != 0 && await_reply(reader, call, answer, data, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_decref(*answer);
    *answer = NULL;
    AUTO(free_memory) char *text = json_dumps(request, JSON_COMPACT), *line = xasprintf("%s\n", text);
    if (write(reader->requests[1], line, strlen(line)) != (ssize_t)strlen(line)) {
        stop_reader(reader);
        return error_set(err, STATUS_INTERNAL, "The reader of the disk does not take the request");
    }
    reader->reply_until_ms = time_mono_ms() + (int64_t)REPLY_MS_MAX * host_patience;
    return await_reply(reader, call, answer, data, err);
}

/* Each caller before this one has a time limit. A reader that was stopped may have left a part of a reply. */
static int take_pipes(struct restic_reader *reader, struct rpc_call *call, struct error *err)
{
    int status = STATUS_OK;
    lock_readers();
    while (status == STATUS_OK && reader->is_busy) {
        waitable_lock_wait(&readers.lock, WAIT_SLICE_MS);
        status = check_call(reader->host, call, err);
    }
    if (status == STATUS_OK && reader->phase == READER_ENDED) {
        *err = reader->failure;
        status = (int)err->code;
    } else if (status == STATUS_OK && reader->phase == READER_STOPPING) {
        status = error_set(err, STATUS_UNAVAILABLE, "The reader of the disk has failed in another request; try again");
    }
    reader->is_busy = reader->is_busy || status == STATUS_OK;
    unlock_readers();
    return status;
}

/* After an error that is not about the path, the machine may be broken. The next request gets a new one. */
static int take_error(struct restic_reader *reader, const json_t *answer, struct error *err)
{
    const json_int_t code = json_integer_value(json_object_get(answer, "code"));
    if (json_object_get(answer, "error") == NULL) {
        return STATUS_OK;
    }
    const bool is_refusal = code == STATUS_NOT_FOUND || code == STATUS_FAILED_PRECONDITION;
    if (!is_refusal) {
        stop_reader(reader);
    }
    AUTO(free_memory) char *text = xstrdup(json_text(answer, "error"));
    for (char *at = text; *at != '\0'; at++) {
        if ((unsigned char)*at < ' ') { /* the disk has chosen a part of the text */
            *at = ' ';
        }
    }
    return error_set(err, is_refusal ? (enum status)code : STATUS_INTERNAL, "%s", text);
}

int restic_reader_ask(struct restic_reader *reader, struct rpc_call *call, json_t *request, json_t **answer,
                      struct buf *data, struct error *err)
{
    *answer = NULL;
    int status = take_pipes(reader, call, err);
    if (status == STATUS_OK) {
        status = exchange(reader, call, request, answer, data, err);
        lock_readers();
        reader->is_busy = false;
        unlock_readers();
    }
    json_decref(request);
    if (status != STATUS_OK) {
        return status;
    }
    return take_error(reader, *answer, err);
}
