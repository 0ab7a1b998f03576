/* Queues the audit log's lines and writes them to numbered files. A background task does all disk I/O. While writes
 * fail, lines stay in the queue; when the queue is full, they are counted and a gap is recorded later. */
#include "audit_private.h"

#include "server/agent/system/conditions.h"
#include "server/core/base/background_task.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    QUEUE_BYTES_MAX = 4 << 20, /* about 15,000 records */
    FILES_PER_LOG = 8,         /* the oldest file is deleted as a whole */
    GATHER_MS = 50,            /* otherwise each request would start a thread and write to the file */
    RETRY_MS = 2000,
    NUMBER_DIGITS = 10,
    DETAIL_BYTES_MAX = 256,
};

#define FILE_SUFFIX ".jsonl"
#define MARKER "running"

static int64_t write_pass(void *ud);

static struct background_task task = {.name = "audit", .run = write_pass, .gather_ms = GATHER_MS};
static _Atomic int64_t size_max_bytes = INT64_MAX; /* nothing is deleted before the configuration is known */
static atomic_bool to_journal;

static struct {
    pthread_mutex_t lock; /* protects the rest */
    struct buf lines;
    int64_t lost, first_lost_ns, last_lost_ns;
} queue = {.lock = PTHREAD_MUTEX_INITIALIZER};

static struct {
    pthread_mutex_t lock; /* protects the rest; taken before the queue's */
    char *directory;
    bool opened, stopped;
    int fd; /* of the newest file, or -1 */
    int64_t number, size, trimmed_to_bytes;
    struct buf lines; /* taken from the queue, and not written yet */
} store = {.lock = PTHREAD_MUTEX_INITIALIZER, .fd = -1};

bool audit__is_on(void)
{
    return atomic_load_explicit(&size_max_bytes, memory_order_relaxed) > 0;
}

void audit__wake(void)
{
    background_task_request(&task);
}

void audit__append(const struct buf *line)
{
    pthread_mutex_lock(&queue.lock);
    const bool first = queue.lines.len == 0;
    if (queue.lost == 0 && queue.lines.len + line->len <= QUEUE_BYTES_MAX) {
        buf_add(&queue.lines, line->data, line->len);
    } else {
        queue.last_lost_ns = time_unix_ns();
        queue.first_lost_ns = queue.lost++ == 0 ? queue.last_lost_ns : queue.first_lost_ns;
    }
    pthread_mutex_unlock(&queue.lock);
    if (first) {
        audit__wake();
    }
}

/* ---- files; the caller holds the store's lock ---- */

static int is_log_file(const struct dirent *entry)
{
    return strspn(entry->d_name, "0123456789") == NUMBER_DIGITS && str_eq(entry->d_name + NUMBER_DIGITS, FILE_SUFFIX);
}

/* The numbers of the files in ascending order. The caller frees them. */
static int list_files(int64_t **numbers, size_t *count, struct error *err)
{
    struct dirent **entries = NULL;
    const int found = scandir(store.directory, &entries, is_log_file, alphasort);
    *count = found > 0 ? (size_t)found : 0;
    *numbers = NULL;
    if (found < 0 && errno != ENOENT) {
        return error_errno(err, errno, "Cannot list %s", store.directory);
    }
    *numbers = xcalloc(*count + 1, sizeof **numbers);
    for (size_t i = 0; i < *count; i++) {
        (*numbers)[i] = strtoll(entries[i]->d_name, NULL, 10);
        free(entries[i]);
    }
    free((void *)entries);
    return STATUS_OK;
}

static void file_path(int64_t number, char path[PATH_MAX])
{
    snprintf(path, PATH_MAX, "%s/%0*" PRId64 FILE_SUFFIX, store.directory, (int)NUMBER_DIGITS, number);
}

/* Deletes the oldest files until the others and a full newest one fit into `limit_bytes`. */
static int trim_files(int64_t limit_bytes, struct error *err)
{
    int64_t *numbers = NULL, total = limit_bytes / FILES_PER_LOG;
    size_t count = 0;
    if (list_files(&numbers, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    for (size_t i = count; i-- > 0 && status == STATUS_OK;) {
        char path[PATH_MAX];
        struct stat info;
        file_path(numbers[i], path);
        total += numbers[i] != store.number && stat(path, &info) == 0 ? info.st_size : 0;
        if (total > limit_bytes && unlink(path) != 0) {
            status = error_errno(err, errno, "Cannot delete %s", path);
        }
    }
    free(numbers);
    store.trimmed_to_bytes = status == STATUS_OK ? limit_bytes : 0;
    return status;
}

static void close_file(void)
{
    if (store.fd >= 0) {
        fdatasync(store.fd); /* a failure would lose no more than a power loss */
        close(store.fd);
    }
    store.fd = -1;
}

/* A crash can leave half a line, after which no record may follow. */
static bool ends_with_line(int fd, off_t size)
{
    char last = '\n';
    return size == 0 || (pread(fd, &last, 1, size - 1) == 1 && last == '\n');
}

/* Opens the newest file, or the next one if `bytes` more do not fit. */
static int open_file(int64_t bytes, int64_t limit_bytes, struct error *err)
{
    bool is_whole = true;
    for (;;) {
        if (store.fd < 0) {
            char path[PATH_MAX];
            file_path(store.number, path);
            store.fd = open(path, O_RDWR | O_CREAT | O_APPEND | O_CLOEXEC | O_NOFOLLOW, 0600);
            if (store.fd < 0) {
                return error_errno(err, errno, "Cannot open %s", path);
            }
            store.size = lseek(store.fd, 0, SEEK_END);
            is_whole = ends_with_line(store.fd, store.size);
        }
        if (is_whole && (store.size == 0 || store.size + bytes <= limit_bytes / FILES_PER_LOG)) {
            return store.trimmed_to_bytes == limit_bytes ? STATUS_OK : trim_files(limit_bytes, err);
        }
        close_file();
        store.number++;
        store.trimmed_to_bytes = 0;
    }
}

static void copy_to_journal(const char *lines, size_t length)
{
    for (const char *at = lines, *end = NULL; at < lines + length; at = end + 1) {
        end = memchr(at, '\n', (size_t)(lines + length - at));
        fprintf(stderr, "audit %.*s\n", (int)(end - at), at);
    }
}

/* Writes the first lines of `store.lines`, at most a file's worth. */
static int write_some(int64_t limit_bytes, struct error *err)
{
    const char *lines = store.lines.data;
    size_t length = (size_t)((const char *)memchr(lines, '\n', store.lines.len) + 1 - lines);
    if (open_file((int64_t)length, limit_bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int64_t space = limit_bytes / FILES_PER_LOG - store.size;
    if (space > (int64_t)length) {
        const size_t most = (uint64_t)space < store.lines.len ? (size_t)space : store.lines.len;
        length = (size_t)((const char *)memrchr(lines, '\n', most) + 1 - lines);
    }
    const ssize_t written = write(store.fd, lines, length);
    if (written != (ssize_t)length) {
        error_errno(err, written < 0 ? errno : ENOSPC, "Cannot write to %s", store.directory);
        if (written > 0 && ftruncate(store.fd, store.size) != 0) {
            close_file();
        }
        return (int)err->code;
    }
    store.size += written;
    store.lines.len -= length;
    memmove(store.lines.data, lines + length, store.lines.len);
    return STATUS_OK;
}

static void marker_path(char path[PATH_MAX])
{
    snprintf(path, PATH_MAX, "%s/" MARKER, store.directory);
}

/* Finds the newest file, and creates the marker. A marker that exists was left by a daemon that did not finish. */
static int open_store(struct error *err)
{
    char path[PATH_MAX];
    int64_t *numbers = NULL;
    size_t count = 0;
    if (store.opened) {
        return STATUS_OK;
    }
    if (dir_make(store.directory, 0700, err) != STATUS_OK || list_files(&numbers, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    store.number = count > 0 ? numbers[count - 1] : 1;
    free(numbers);
    marker_path(path);
    const int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0 && errno != EEXIST) {
        return error_errno(err, errno, "Cannot create %s", path);
    }
    if (fd >= 0) {
        close(fd);
    } else {
        audit__add_summary(&store.lines, AUDIT_GAP,
                           "the daemon ended without completing the log, so its last requests may be missing", 0);
    }
    store.opened = true;
    return STATUS_OK;
}

/* The caller holds the queue's lock. */
static void add_gap(struct buf *lines)
{
    char first[AUDIT_TIME_SIZE], last[AUDIT_TIME_SIZE], detail[DETAIL_BYTES_MAX];
    if (queue.lost == 0) {
        return;
    }
    audit_time(queue.first_lost_ns, first);
    audit_time(queue.last_lost_ns, last);
    snprintf(detail, sizeof detail, "the records from %s to %s could not be written", first, last);
    audit__add_summary(lines, AUDIT_GAP, detail, queue.lost);
}

static void take_queue(void)
{
    struct buf written = store.lines;
    pthread_mutex_lock(&queue.lock);
    store.lines = queue.lines;
    if (store.lines.len == 0) { /* only a busy log keeps its buffers */
        buf_free(&written);
        buf_free(&store.lines);
    }
    queue.lines = written;
    add_gap(&store.lines);
    queue.lost = 0;
    pthread_mutex_unlock(&queue.lock);
    audit__add_refusals(&store.lines, store.stopped);
    if (atomic_load(&to_journal) && store.lines.len > 0) {
        copy_to_journal(store.lines.data, store.lines.len);
    }
}

static int write_lines(struct error *err)
{
    const int64_t configured_bytes = atomic_load(&size_max_bytes);
    /* Turning the log off deletes nothing, and the request that did so is still written. */
    const int64_t limit_bytes = configured_bytes > 0 ? configured_bytes : INT64_MAX;
    while (store.lines.len > 0) {
        if (write_some(limit_bytes, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int flush(struct error *err)
{
    if (open_store(err) != STATUS_OK || write_lines(err) != STATUS_OK) {
        return (int)err->code;
    }
    take_queue();
    return write_lines(err);
}

/* ---- entry points ---- */

static int64_t write_pass(void *ud)
{
    struct condition failing = {.kind = WARNING_AUDIT};
    struct error err = ERROR_INIT;
    pthread_mutex_lock(&store.lock);
    const int64_t size_before = store.size;
    const int status = store.stopped ? STATUS_OK : flush(&err);
    const bool is_busy = store.size != size_before;
    pthread_mutex_unlock(&store.lock);
    if (status == STATUS_OK) {
        condition_clear(&failing);
        return is_busy ? GATHER_MS : audit__refusals_due_ms(); /* a busy log keeps its thread */
    }
    pthread_mutex_lock(&queue.lock);
    const bool loses = queue.lost > 0;
    pthread_mutex_unlock(&queue.lock);
    char *cause =
        xasprintf("The audit log %s: %s", loses ? "is losing records" : "keeps its records in memory", err.text);
    failing.cause = cause;
    condition_set(&failing);
    free(cause);
    return RETRY_MS;
}

static int open_files(struct audit_file **files, size_t *count, struct error *err)
{
    int64_t *numbers = NULL;
    size_t listed = 0;
    if (list_files(&numbers, &listed, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    *files = xcalloc(listed + 1, sizeof **files);
    for (size_t i = 0; i < listed && status == STATUS_OK; i++) {
        char path[PATH_MAX];
        file_path(numbers[i], path);
        const int fd = open(path, O_RDONLY | O_CLOEXEC);
        if (fd >= 0) {
            (*files)[(*count)++] = (struct audit_file){.fd = fd, .size = lseek(fd, 0, SEEK_END)};
        } else {
            status = error_errno(err, errno, "Cannot open %s", path);
        }
    }
    free(numbers);
    return status;
}

int audit__snapshot(struct audit_file **files, size_t *count, struct buf *unwritten, struct error *err)
{
    *files = NULL;
    *count = 0;
    pthread_mutex_lock(&store.lock);
    if (store.stopped || flush(ERROR_IGNORED) != STATUS_OK) { /* the background task reports the failure */
        buf_add(unwritten, store.lines.len > 0 ? store.lines.data : "", store.lines.len);
        pthread_mutex_lock(&queue.lock);
        buf_add(unwritten, queue.lines.len > 0 ? queue.lines.data : "", queue.lines.len);
        add_gap(unwritten);
        pthread_mutex_unlock(&queue.lock);
    }
    const int status = open_files(files, count, err);
    pthread_mutex_unlock(&store.lock);
    return status;
}

void audit_configure(int64_t limit_bytes, bool journal)
{
    const int64_t before = atomic_exchange(&size_max_bytes, limit_bytes);
    atomic_store(&to_journal, journal);
    if (limit_bytes == 0 && before != 0 && before != INT64_MAX) {
        struct buf line = {0};
        audit__add_summary(&line, AUDIT_GAP, "the audit log was turned off", 0);
        audit__append(&line);
        buf_free(&line);
    }
}

void audit_start(struct daemon *daemon)
{
    store.directory = xasprintf("%s/audit", daemon->dir);
    audit__observe_calls();
    pthread_mutex_lock(&store.lock);
    open_store(ERROR_IGNORED); /* the background task tries again, and reports a failure */
    const bool has_work = !store.opened || store.lines.len > 0;
    pthread_mutex_unlock(&store.lock);
    if (has_work) {
        audit__wake();
    }
}

void audit_stop(void)
{
    char path[PATH_MAX];
    struct error err = ERROR_INIT;
    pthread_mutex_lock(&store.lock);
    if (store.directory != NULL && !store.stopped) {
        store.stopped = true;
        const int status = flush(&err);
        close_file();
        marker_path(path);
        if (status == STATUS_OK) {
            unlink(path);
        } else {
            log_warn("audit.incomplete", "error=\"%s\"", err.text);
        }
    }
    pthread_mutex_unlock(&store.lock);
}
