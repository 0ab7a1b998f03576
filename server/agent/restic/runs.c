/* See runs.h. Each run has a directory in restic/runs, which the helper and restic lock with flock(). The daemon locks
 * a file in it. Once both are free, nothing of the run is alive, and so its locks in the repository can go. */
#include "runs.h"

#include "program.h"
#include "proto/core/json_text.h"
#include "server/agent/images/download.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/worker.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    RUN_MS_MAX = 14 * 24 * 3600 * 1000, /* a first backup under a bandwidth limit; restic ends when it is stuck */
    WATCH_MS = 250,
    CANCEL_MS = 6000, /* the helper gives restic five seconds to remove its lock */
    RUN_ID_BYTES = 12,
    GIVE_UP_S = 3600, /* after the first attempt to remove a run's locks; any member removes stale ones */
};

static pthread_mutex_t owning = PTHREAD_MUTEX_INITIALIZER; /* held while a run is created, claimed or removed */
static void (*_Atomic on_leftover)(void);

/* ---- the helper ---- */

static int run_helper(struct host *host, const char *command, json_t *in, int64_t timeout_ms, json_t **out,
                      struct error *err)
{
    return host__helper(host, command, in, RUN_MS_MAX, out, err);
}

static void read_line(const char *line, size_t length, struct restic_progress *progress, json_t *items)
{
    json_t *message = json_loadb(line, length, 0, NULL);
    const json_t *bytes = json_object_get(message, "bytes");
    progress->waiting = json_is_true(json_object_get(message, "waiting"));
    if (bytes != NULL) {
        progress->bytes = json_integer_value(bytes);
    } else if (!progress->waiting) {
        json_array_append(items, message);
    }
    json_decref(message);
}

/* Returns false at the end of the stream. */
static bool read_lines(int fd, struct buf *text, struct restic_progress *progress, json_t *items)
{
    char chunk[16384];
    if (poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, WATCH_MS) <= 0) {
        return true;
    }
    const ssize_t n = read(fd, chunk, sizeof chunk);
    if (n <= 0) {
        return n < 0 && errno == EINTR;
    }
    buf_add(text, chunk, (size_t)n);
    size_t done = 0;
    for (const char *end; (end = memchr(text->data + done, '\n', text->len - done)) != NULL;) {
        read_line(text->data + done, (size_t)(end - text->data) - done, progress, items);
        done = (size_t)(end - text->data) + 1;
    }
    text->len -= done;
    memmove(text->data, text->data + done, text->len);
    return true;
}

static int follow(struct host *host, const struct restic_job *job, int fd, json_t *items, struct error *err)
{
    struct restic_progress progress = {0};
    struct buf text = {0};
    int status = STATUS_OK;
    while (status == STATUS_OK && read_lines(fd, &text, &progress, items)) {
        if (host->stopping) {
            status = error_set(err, STATUS_UNKNOWN, "restic was interrupted because the daemon is stopping");
        } else if (job->watch != NULL) {
            status = job->watch(job->ud, &progress, err);
        }
    }
    buf_free(&text);
    return status;
}

/* The helper takes a closed pipe for a cancellation, so this waits until it has ended. */
static int read_data(const struct restic_job *job, int fd, struct error *err)
{
    char byte = 0;
    if (job->read(job->ud, fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    return read(fd, &byte, 1) == 0 ? STATUS_OK : error_set(err, STATUS_DATA_LOSS, "restic has output too much data");
}

/* Takes `in`. */
static int run_worker(struct host *host, const struct restic_job *job, json_t *in, json_t **out, struct error *err)
{
    struct worker worker;
    struct error failure = ERROR_INIT;
    if (worker__start_program(&worker, run_helper, host, job->command, in, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *items = json_array();
    int status = job->read != NULL ? read_data(job, worker.ours, err) : follow(host, job, worker.ours, items, err);
    if (status != STATUS_OK) {
        worker__cancel(&worker, CANCEL_MS);
    }
    const int ended = worker__end(&worker, out, &failure);
    if (ended != STATUS_OK && (status == STATUS_OK || (job->read != NULL && ended != STATUS_CANCELLED))) {
        *err = failure;
        status = error_prefix(err, "%s", json_text(job->repository, "label"));
    }
    json_object_set_new(*out, "items", items);
    return status;
}

static int run_in(struct host *host, const struct restic_job *job, const char *directory, json_t **out,
                  struct error *err)
{
    const char *mount = json_text(job->repository, "directory"), *location = json_text(job->repository, "location");
    char *program = restic_find(err), digest[65];
    if (program == NULL) {
        return (int)err->code;
    }
    sha256_hex(location, strlen(location), digest);
    char *cache = xasprintf("%s/restic/cache", host->state_dir), *temporary = xasprintf("%s/tmp", directory);
    char *copies = xasprintf("%s/restic/damaged/%.16s", host->state_dir, digest);
    json_t *in = json_pack("{s:s, s:s, s:s, s:s, s:O}", "program", program, "cache", cache, "run", directory, "copies",
                           copies, "repository", job->repository);
    json_object_update(in, job->in);
    const bool needs_marker = *mount != '\0' && !json_is_true(json_object_get(job->repository, "unmarked"));
    int status = STATUS_OK;
    if (dir_make(cache, 0700, err) != STATUS_OK || dir_make(temporary, 0700, err) != STATUS_OK ||
        (needs_marker && host_check_backup_directory(mount, err) != STATUS_OK)) {
        json_decref(in);
        status = (int)err->code;
    } else {
        status = run_worker(host, job, in, out, err);
    }
    free(copies);
    free(temporary);
    free(cache);
    free(program);
    return status;
}

/* ---- run directories ---- */

/* Takes the daemon's lock of a run, and creates its directory if necessary. Returns -1 if the run has an owner. */
static int own_run(const char *directory, struct error *err)
{
    char *path = xasprintf("%s/owner", directory);
    int fd = -1;
    if (dir_make(directory, 0700, err) == STATUS_OK) {
        fd = open(path, O_RDONLY | O_CREAT | O_CLOEXEC, 0600);
        if (fd < 0 || flock(fd, LOCK_EX | LOCK_NB) < 0) {
            error_errno(err, errno, "Failed to lock %s", path);
            if (fd >= 0) {
                close(fd);
            }
            fd = -1;
        }
    }
    free(path);
    return fd;
}

static bool has_file(const char *directory, const char *name)
{
    char *path = xasprintf("%s/%s", directory, name);
    const bool exists = access(path, F_OK) == 0;
    free(path);
    return exists;
}

static void remove_run(const char *directory)
{
    struct error err = ERROR_INIT;
    pthread_mutex_lock(&owning);
    if (dir_remove_all(directory, &err) != STATUS_OK) {
        log_warn("restic.clean", "error=\"%s\"", err.text); /* the next start tries again */
    }
    pthread_mutex_unlock(&owning);
}

int restic_run(struct host *host, const struct restic_job *job, json_t **out, struct error *err)
{
    char id[2 * RUN_ID_BYTES + 1];
    json_t *answer = NULL;
    random_hex(id, RUN_ID_BYTES);
    char *directory = xasprintf("%s/restic/runs/%s", host->state_dir, id);
    pthread_mutex_lock(&owning);
    const int fd = own_run(directory, err);
    pthread_mutex_unlock(&owning);
    const int status = fd >= 0 ? run_in(host, job, directory, &answer, err) : (int)err->code;
    const bool may_hold_lock = status != STATUS_OK && has_file(directory, "locked");
    if (!may_hold_lock) {
        remove_run(directory);
    }
    if (fd >= 0) {
        close(fd);
    }
    if (may_hold_lock && on_leftover != NULL) {
        on_leftover();
    }
    if (out != NULL) {
        *out = status == STATUS_OK ? json_incref(answer) : NULL;
    }
    json_decref(answer);
    json_decref(job->in);
    free(directory);
    return status;
}

void restic_watch_runs(void (*notify)(void))
{
    on_leftover = notify;
}

static bool has_tried_long(int run)
{
    struct stat st;
    (void)mknodat(run, "tried", S_IFREG | 0600, 0); /* exists after the first attempt */
    return fstatat(run, "tried", &st, 0) == 0 && time(NULL) - st.st_mtime > GIVE_UP_S;
}

static int remove_locks(struct host *host, const char *directory, restic_resolver *resolve, struct error *err)
{
    char *path = xasprintf("%s/locked", directory);
    json_t *note = json_load_file(path, 0, NULL), *answer = NULL;
    free(path);
    if (note == NULL) {
        return STATUS_OK;
    }
    json_t *repository = resolve(json_text(note, "target"), json_text(note, "path"), err);
    const struct restic_job job = {.repository = repository, .command = "restic-unlock"};
    const int status = repository != NULL ? run_in(host, &job, directory, &answer, err) : (int)err->code;
    json_decref(answer);
    json_decref(repository);
    json_decref(note);
    return status;
}

/* Returns false if that should be tried again. */
static bool clean_abandoned_run(struct host *host, const char *directory, restic_resolver *resolve)
{
    struct error err = ERROR_INIT;
    const int fd = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    bool done = flock(fd, LOCK_EX | LOCK_NB) == 0 && flock(fd, LOCK_UN) == 0; /* a killed restic may take a while */
    if (done && remove_locks(host, directory, resolve, &err) != STATUS_OK) {
        log_warn("restic.unlock", "error=\"%s\"", err.text);
        done = has_tried_long(fd);
    }
    if (done) {
        remove_run(directory);
    }
    close(fd);
    return done;
}

/* A run that has an owner calls `on_leftover` by itself. */
static bool clean_run(struct host *host, const char *directory, restic_resolver *resolve)
{
    pthread_mutex_lock(&owning);
    const int owner = has_file(directory, ".") ? own_run(directory, ERROR_IGNORED) : -1;
    pthread_mutex_unlock(&owning);
    if (owner < 0) {
        return true;
    }
    const bool done = clean_abandoned_run(host, directory, resolve);
    close(owner);
    return done;
}

bool restic_clean_runs(struct host *host, restic_resolver *resolve)
{
    char *runs = xasprintf("%s/restic/runs", host->state_dir);
    DIR *list = opendir(runs);
    bool done = true;
    for (const struct dirent *entry; list != NULL && (entry = readdir(list)) != NULL;) {
        if (*entry->d_name != '.') {
            char *directory = xasprintf("%s/%s", runs, entry->d_name);
            done = clean_run(host, directory, resolve) && done;
            free(directory);
        }
    }
    if (list != NULL) {
        closedir(list);
    }
    free(runs);
    return done;
}
