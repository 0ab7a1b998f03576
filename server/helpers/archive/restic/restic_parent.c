/* The manifest of a parent snapshot, and the process that scans the volumes. See restic_parent.h. */
#include "restic_parent.h"

#include "server/helpers/common/writeback.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum { MANIFEST_FORMAT = 1 };

static const char *next_path(const struct restic_parent *parent)
{
    return arena_printf(&parent->session->arena, "%s/manifest", helper__text(parent->session->in, "run"));
}

static bool is_in_place(const struct restic_parent *parent)
{
    return str_eq(helper__text(parent->session->in, "view"), "in-place");
}

/* ---- the start ---- */

/* For a bucket, only restic finds out. */
static bool may_exist(const struct restic_parent *parent)
{
    const json_t *repository = parent->session->repository;
    return *helper__text(repository, "directory") == '\0' ||
           access(arena_printf(&parent->session->arena, "%s/snapshots/%s", helper__text(repository, "location"),
                               parent->old.snapshot),
                  F_OK) == 0;
}

static void open_old_manifest(struct restic_parent *parent)
{
    struct parent_header *old = &parent->old;
    FILE *file = fopen(helper__text(parent->session->in, "manifest"), "re");
    if (file != NULL && fread(old, sizeof *old, 1, file) == 1 && old->format == MANIFEST_FORMAT &&
        strnlen(old->snapshot, sizeof old->snapshot) == RESTIC_ID_DIGITS) {
        parent->old_file = file;
        return;
    }
    *old = (struct parent_header){0};
    if (file != NULL) {
        (void)fclose(file); /* it was only read */
    }
}

/* restic may have seen other files in a volume that it read in place than the scan did. Only times identify them. */
static bool has_usable_parent(const struct restic_parent *parent)
{
    return parent->old_file != NULL && parent->old.host_epoch != 0 &&
           parent->old.host_epoch == parent->next.host_epoch && may_exist(parent) &&
           (parent->old.read_until_ns == 0 || unchanged_continues(parent->old.baseline, parent->next.baseline));
}

/* A snapshot has flushed its volume by itself. */
static int flush_last_volume(const struct restic_parent *parent, struct error *err)
{
    const json_t *volumes = json_object_get(parent->session->in, "volumes");
    const char *path = helper__text(json_array_get(volumes, json_array_size(volumes) - 1), "volume");
    const int volume = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (volume < 0) {
        return error_errno(err, errno, "Failed to open %s", path);
    }
    const int status = helper__sync_volume(volume, err);
    close(volume);
    return status;
}

[[noreturn]] static void run_scanner(struct restic_parent *parent, pid_t helper, int results)
{
    close(parent->session->stream);
    if (prctl(PR_SET_PDEATHSIG, SIGKILL) < 0 || getppid() != helper) {
        _exit(1);
    }
    parent->next_file = fopen(next_path(parent), "we");
    if (parent->next_file == NULL || fwrite(&parent->next, sizeof parent->next, 1, parent->next_file) != 1 ||
        !restic__scan(parent) || ferror(parent->next_file) || fclose(parent->next_file) != 0) {
        _exit(1);
    }
    const json_t *answer =
        json_pack("{s:O, s:O, s:O, s:O, s:I, s:I}", "rereads", parent->rereads, "suspects", parent->suspects, "silent",
                  parent->silent, "unreadable", parent->unreadable, "silent_count", (json_int_t)parent->silent_count,
                  "unreadable_count", (json_int_t)parent->unreadable_count);
    const char *text = json_dumps(answer, JSON_COMPACT);
    _exit(text == NULL || dprintf(results, "%s", text) < 0);
}

int restic__begin_scan(struct restic_session *session, struct restic_parent *out, struct error *err)
{
    const char *manifest = helper__text(session->in, "manifest"), *name = strrchr(manifest, '/');
    const char *directory = arena_strndup(&session->arena, manifest, name != NULL ? (size_t)(name - manifest) : 0);
    const pid_t helper = getpid();
    int ends[2];
    *out = (struct restic_parent){.session = session,
                                  .skips_disks = out->skips_disks,
                                  .next = {.format = MANIFEST_FORMAT,
                                           .host_epoch = unchanged_baseline_of(directory, 0).epoch,
                                           .baseline = unchanged_parse(helper__text(session->in, "baseline"))},
                                  .rereads = json_array(),
                                  .suspects = json_object(),
                                  .silent = json_array(),
                                  .unreadable = json_array()};
    open_old_manifest(out);
    out->reads_all = json_is_true(json_object_get(session->in, "read_all")) || !has_usable_parent(out);
    out->next.run = out->old.run + 1;
    if (out->old_file != NULL) {
        memcpy(out->next.key, out->old.key, sizeof out->next.key);
    } else {
        random_bytes(out->next.key, sizeof out->next.key);
    }
    if (is_in_place(out) && out->next.baseline.taken_ns != 0 && flush_last_volume(out, ERROR_IGNORED) != STATUS_OK) {
        out->next.baseline.taken_ns = 0; /* the files of a failing pool need a backup most */
        out->reads_all = true;
    }
    if (pipe2(ends, O_CLOEXEC) < 0) {
        return error_errno(err, errno, "Failed to create a pipe");
    }
    const pid_t pid = fork();
    if (pid < 0) {
        return error_errno(err, errno, "Failed to fork");
    }
    if (pid == 0) {
        close(ends[0]);
        run_scanner(out, helper, ends[1]);
    }
    close(ends[1]);
    out->scanner = pid;
    out->results = ends[0];
    return STATUS_OK;
}

/* ---- the results ---- */

static int read_results(const struct restic_parent *parent, struct buf *text, struct error *err)
{
    for (;;) {
        struct pollfd ends[] = {{.fd = parent->results, .events = POLLIN}, {.fd = parent->session->stream}};
        char chunk[16384];
        if (poll(ends, 2, -1) < 0 && errno != EINTR) {
            return error_errno(err, errno, "Failed to wait for the scan of the files");
        }
        if (ends[1].revents != 0) {
            return error_set(err, STATUS_CANCELLED, "restic was interrupted");
        }
        if (ends[0].revents == 0) {
            continue;
        }
        const ssize_t n = read(parent->results, chunk, sizeof chunk);
        if (n <= 0) {
            return STATUS_OK; /* an incomplete answer is no JSON */
        }
        buf_add(text, chunk, (size_t)n);
    }
}

int restic__await_scan(struct restic_parent *parent, struct error *err)
{
    struct buf text = {0};
    const int status = read_results(parent, &text, err);
    json_t *answer = text.len > 0 ? json_loadb(text.data, text.len, 0, NULL) : NULL;
    buf_free(&text);
    restic__end_scan(parent);
    parent->is_scanned = answer != NULL;
    json_array_extend(parent->rereads, json_object_get(answer, "rereads"));
    json_object_update(parent->suspects, json_object_get(answer, "suspects"));
    json_array_extend(parent->silent, json_object_get(answer, "silent"));
    json_array_extend(parent->unreadable, json_object_get(answer, "unreadable"));
    parent->silent_count = helper__number(answer, "silent_count", 0);
    parent->unreadable_count = helper__number(answer, "unreadable_count", 0);
    parent->reads_all = parent->reads_all || answer == NULL || json_array_size(parent->rereads) > RESTIC_REREADS_MAX;
    json_decref(answer);
    return status;
}

/* The scanner keeps the volumes busy, and the daemon deletes them next. */
void restic__end_scan(struct restic_parent *parent)
{
    if (parent->scanner > 0) {
        kill(parent->scanner, SIGKILL);
        while (waitpid(parent->scanner, NULL, 0) < 0 && errno == EINTR) {
        }
        close(parent->results);
        parent->scanner = 0;
    }
}

/* In a volume that is read in place, the file may have been written since the scan. */
void restic__note_new_data(struct restic_parent *parent, const char *item)
{
    const char *path = helper__text(parent->suspects, item);
    struct stat st;
    if (*path != '\0' &&
        (!is_in_place(parent) || (lstat(path, &st) == 0 && unchanged_is_settled(parent->next.baseline, st.st_ctim)))) {
        restic__add_finding(parent->silent, &parent->silent_count, item);
    }
}

void restic__keep_parent(struct restic_parent *parent, const char *snapshot)
{
    const char *manifest = helper__text(parent->session->in, "manifest");
    struct timespec now = {0};
    if (!parent->is_scanned) {
        (void)unlink(manifest); /* a damaged one would fail each scan */
        return;
    }
    clock_gettime(CLOCK_REALTIME, &now);
    parent->next.read_until_ns = is_in_place(parent) ? unchanged_time_ns(now) : 0;
    snprintf(parent->next.snapshot, sizeof parent->next.snapshot, "%s", snapshot);
    const int file = open(next_path(parent), O_WRONLY | O_CLOEXEC);
    if (file < 0) {
        return;
    }
    /* Hashes that a crash has torn would look like silent changes. */
    const bool written =
        write(file, &parent->next, sizeof parent->next) == (ssize_t)sizeof parent->next && fsync(file) == 0;
    if (close(file) == 0 && written) {
        (void)rename(next_path(parent), manifest);
    }
}

static void add_names(struct buf *text, const json_t *names, int64_t count)
{
    for (size_t i = 0; i < json_array_size(names); i++) {
        buf_printf(text, "%s%s", i > 0 ? ", " : "", json_string_value(json_array_get(names, i)));
    }
    if (count > (int64_t)json_array_size(names)) {
        buf_printf(text, " and %lld more", (long long)count - (long long)json_array_size(names));
    }
}

const char *restic__describe_silent_changes(const struct restic_parent *parent)
{
    struct buf text = {0};
    if (parent->silent_count > 0) {
        buf_puts(&text, "These files differ from the previous backup, although their times show no write: ");
        add_names(&text, parent->silent, parent->silent_count);
        buf_puts(&text, ". The new backup has their current contents.");
    }
    if (parent->unreadable_count > 0) {
        buf_printf(&text, "%sThese files cannot be read: ", text.len > 0 ? " " : "");
        add_names(&text, parent->unreadable, parent->unreadable_count);
        buf_puts(&text, ". The new backup has their contents from the previous one.");
    }
    const char *copy = arena_strdup(&parent->session->arena, text.len > 0 ? text.data : "");
    buf_free(&text);
    return copy;
}
