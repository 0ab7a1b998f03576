/* Creates backups. That takes as long as the volumes are large, so a thread does it and the leader polls. If the daemon
 * exits, the partial file is removed and the next call starts again. Removing the file cancels the work. */
#include "backup_files.h"
#include "backup_pause.h"
#include "backup_views.h"
#include "backups.h"
#include "server/agent/restic/records.h"
#include "server/agent/storage/emptiness.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/system/files.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/helper_cancel.h"
#include "server/agent/system/threads.h"
#include "server/model/backups/consistency.h"
#include "server/model/storage/compression.h"
#include "server/model/storage/volume_disks.h"
#include "transfers_state.h"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/xattr.h>
#include <unistd.h>

enum { ANSWER_MS = 1000 }; /* a call returns after this time, even if the backup is not done */

typedef Covey__Internal__V1__MakeBackupRequest Request;

struct file_facts { /* see MakeBackupResponse */
    uint32_t contents, omitted, in_use;
    char consistency[16];
    char silent_changes[RESTIC_SILENT_CHANGES_SIZE]; /* since version 0.5 */
};

/* The file keeps its facts in this attribute, for a leader that asks again or after a restart. */
#define FACTS_ATTRIBUTE "user.covey.facts"

struct backup_job { /* protected by the transfers lock */
    struct backup_job *next;
    char id[HOST_NAME_BYTES_MAX + 1];
    bool running;
    struct restic_progress progress;
    struct error err; /* the result, once the job has ended */
    struct file_facts facts;
};

struct backup_work {
    struct host *host;
    struct arena arena;
    const Request *request;
    json_t *volumes; /* for the helper */
    struct backup_read last;
    json_t *carried_volumes;     /* the same for request->carried, while they are held */
    struct backup_read *carried; /* for each of those */
    size_t carried_held;
    struct file_facts facts;
};

/* ---- the thread ---- */

/* Writes the archive while all volumes are held. */
static int write_archive(struct backup_work *in, struct error *err)
{
    const Request *request = in->request;
    struct compression compression;
    json_error_t why;
    const bool optimized = str_prefix(request->compression, BACKUP_AS_STREAMS);
    if (compression_read(request->compression + (optimized ? strlen(BACKUP_AS_STREAMS) : 0), &compression, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    json_t *index = json_loads(request->index, 0, &why);
    struct backup_streams streams = {0};
    if (optimized && index != NULL &&
        backup_streams__make(in->host, request, index, in->volumes, &streams, err) != STATUS_OK) {
        backup_streams__free(&streams);
        json_decref(index);
        return (int)err->code;
    }
    json_array_extend(in->volumes, in->carried_volumes); /* always as files: their pools may have other drivers */
    char *path = backups__path(in->host, request->id, false), *scratch = xasprintf("%s/backups", in->host->state_dir);
    json_t *args = json_pack("{s:s, s:o, s:o, s:s, s:O, s:I}", "file", path, "compression",
                             compression_json(&compression, scratch), "index", index, "config",
                             optimized ? "" : request->config_path, "volumes", in->volumes, "size",
                             (json_int_t)in->host->map.size);
    free(scratch);
    if (streams.header != NULL) {
        json_object_set(args, "header", streams.header);
    }
    json_t *answer = NULL;
    helpers_follow_file(path);
    int status = args != NULL
                     ? host__helper(in->host, "backup", args, HELPER_TRANSFER_MS_MAX, &answer, err)
                     : error_set(err, STATUS_INVALID_ARGUMENT, "The index of the backup is not JSON: %s", why.text);
    helpers_follow_file(NULL);
    free(path);
    in->facts.omitted = streams.omitted | (unsigned)json_integer_value(json_object_get(answer, "omitted"));
    json_decref(answer);
    backup_streams__free(&streams);
    return status;
}

static struct backup_job *find_job(const struct host *host, const char *id)
{
    struct backup_job *job = host->transfers->backups;
    while (job != NULL && !str_eq(job->id, id)) {
        job = job->next;
    }
    return job;
}

static void report_progress(void *ud, const struct restic_progress *progress)
{
    const struct backup_work *in = ud;
    transfers__lock(in->host);
    find_job(in->host, in->request->id)->progress = *progress;
    transfers__unlock(in->host);
}

static enum restic_view view_of(const struct backup_read *read)
{
    if (read->in_place) {
        return RESTIC_VIEW_IN_PLACE;
    }
    return read->shares_inodes ? RESTIC_VIEW_SNAPSHOT : RESTIC_VIEW_COPY;
}

/* The temporary snapshot of a set may be hours old, and only the leader has its baseline. */
static struct unchanged_baseline baseline_of(const struct backup_work *in)
{
    const size_t count = in->request->n_volumes;
    const bool is_captured =
        count > 0 && in->request->volumes[count - 1]->volume->kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT;
    return is_captured ? unchanged_parse(in->request->baseline) : in->last.baseline;
}

/* Saves the volumes with restic, and writes only their record into the file. */
static int write_record(struct backup_work *in, struct error *err)
{
    char *path = backups__path(in->host, in->request->id, false);
    const size_t count = in->request->n_volumes;
    const struct restic_saving saving = {.job = in->request->restic,
                                         .index = in->request->index,
                                         .config = in->request->config_path,
                                         .volumes = in->volumes,
                                         .pool = count > 0 ? in->request->volumes[count - 1]->volume->pool : NULL,
                                         .file = path,
                                         .read_all = in->request->read_all,
                                         .view = view_of(&in->last),
                                         .baseline = baseline_of(in),
                                         .in_use = in->last.in_use,
                                         .silent_changes = &in->facts.silent_changes,
                                         .report = report_progress,
                                         .ud = in};
    const int status = restic_save(in->host, &saving, err);
    free(path);
    return status;
}

static int list_views(const Request *request, const char *const *paths, json_t *list, struct error *err)
{
    for (size_t i = 0; i < request->n_volumes; i++) {
        const Covey__Internal__V1__BackupVolume *volume = request->volumes[i];
        json_t *one = json_pack("{s:s, s:s, s:s, s:b, s:b}", "volume", paths[i], "prefix", volume->prefix, "folder",
                                volume->custom ? "rootfs" : "", "disk", volume->volume->block, "machine",
                                volume->volume->machine);
        if (one == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Path is not UTF-8: %s", paths[i]);
        }
        json_array_append_new(list, one);
    }
    return STATUS_OK;
}

static backup_views_fn add_carried_views;

/* Writes the file once the last of the instance's own volumes is held too. */
static int hold_carried(struct backup_work *in, struct error *err)
{
    const size_t next = in->carried_held;
    if (next == in->request->n_carried) {
        return str_empty(in->request->restic) ? write_archive(in, err) : write_record(in, err);
    }
    in->carried[next].is_paused = in->last.is_paused;
    return backup_views_hold(in->host, in->request->carried[next], add_carried_views, in, &in->carried[next], err);
}

static int add_carried_views(void *ud, const char *const *paths, struct error *err)
{
    struct backup_work *in = ud;
    if (list_views(in->request->carried[in->carried_held++], paths, in->carried_volumes, err) != STATUS_OK) {
        return (int)err->code;
    }
    return hold_carried(in, err);
}

static int write_views(void *ud, const char *const *paths, struct error *err)
{
    struct backup_work *in = ud;
    const size_t count = in->request->n_volumes;
    if (count > 0) {
        const bool has_disk = volume_has_disk(in->request->volumes[count - 1]->volume);
        in->facts.contents = emptiness__examine(paths[count - 1], has_disk);
    }
    return list_views(in->request, paths, in->volumes, err) == STATUS_OK ? hold_carried(in, err) : (int)err->code;
}

static int finish_file(struct host *host, const char *id, const struct file_facts *facts, struct error *err)
{
    char *from = backups__path(host, id, false), *to = backups__path(host, id, true);
    (void)setxattr(from, FACTS_ATTRIBUTE, facts, sizeof *facts, 0); /* see recall_facts() */
    int status = rename(from, to) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to move the backup into place");
    *strrchr(to, '/') = '\0';
    if (status == STATUS_OK) {
        status = host__sync_dir(to, err);
    }
    free(from);
    free(to);
    return status;
}

/* Each volume that was in use, and not paused with the others, shows an instant of its own. */
static const char *consistency_of(const struct backup_work *in)
{
    const char *consistency = in->last.consistency;
    for (size_t i = 0; i < in->request->n_carried; i++) {
        const struct backup_read *read = &in->carried[i];
        if (str_eq(read->consistency, CONSISTENCY_NONE) || (!read->is_paused && (read->in_use || in->last.in_use))) {
            consistency = CONSISTENCY_NONE;
        }
    }
    return consistency;
}

static int write_file(struct backup_work *in, struct error *err)
{
    in->carried_volumes = json_array();
    in->carried = xcalloc(in->request->n_carried + 1, sizeof *in->carried);
    const int status = backup_views_hold(in->host, in->request, write_views, in, &in->last, err);
    snprintf(in->facts.consistency, sizeof in->facts.consistency, "%s", consistency_of(in));
    in->facts.in_use = in->last.in_use && !in->last.is_paused;
    json_decref(in->carried_volumes);
    free(in->carried);
    return status;
}

static void remove_job(struct host *host, const char *id)
{
    for (struct backup_job **at = &host->transfers->backups; *at != NULL; at = &(*at)->next) {
        if (str_eq((*at)->id, id)) {
            struct backup_job *job = *at;
            *at = job->next;
            free(job);
            return;
        }
    }
}

/* Returns false if the backup has a job already. */
static bool add_job(struct host *host, const char *id)
{
    transfers__lock(host);
    const bool is_new = find_job(host, id) == NULL;
    if (is_new) {
        struct backup_job *job = xmalloc(sizeof *job);
        *job = (struct backup_job){.next = host->transfers->backups, .running = true, .err = ERROR_INIT};
        snprintf(job->id, sizeof job->id, "%s", id);
        host->transfers->backups = job;
    }
    transfers__unlock(host);
    return is_new;
}

static int create_file(struct host *host, const char *id, struct error *err)
{
    int fd = -1;
    if (backups__make_file(host, id, &fd, err) != STATUS_OK) {
        return (int)err->code;
    }
    close(fd);
    return STATUS_OK;
}

/* ---- a set in one pause ---- */

struct set_work {
    struct backup_work *first;
    struct backup_work *others;
    size_t begun; /* of the others; these have a job and a file */
};

/* A file from an interrupted attempt shows another instant. */
static int begin_other(struct set_work *set, struct error *err)
{
    struct host *host = set->first->host;
    const Request *request = set->first->request->others[set->begun];
    if (!host__name_ok(request->id)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid backup ID");
    }
    if (!add_job(host, request->id)) {
        return error_set(err, STATUS_ABORTED, "A backup of the set is being created already");
    }
    set->others[set->begun++] =
        (struct backup_work){.host = host, .request = request, .volumes = json_array(), .last.is_paused = true};
    host_backup_remove(host, request->id);
    return create_file(host, request->id, err);
}

/* All files exist from the start, so that their removal cancels the work at any time. */
static int write_set(void *ud, struct error *err)
{
    struct set_work *set = ud;
    while (set->begun < set->first->request->n_others) {
        if (begin_other(set, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < set->begun; i++) {
        if (write_file(&set->others[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    set->first->last.is_paused = true;
    return write_file(set->first, err);
}

/* Whether a guest has frozen its file systems concerns only disks. */
static void note_pause(struct backup_work *in, const char *consistency)
{
    if (str_eq(consistency, CONSISTENCY_NONE) ||
        volume_has_disk(in->request->volumes[in->request->n_volumes - 1]->volume)) {
        snprintf(in->facts.consistency, sizeof in->facts.consistency, "%s", consistency);
    }
}

static const VolumeSpec *last_volume(const Request *request)
{
    return request->n_volumes > 0 ? request->volumes[request->n_volumes - 1]->volume : NULL;
}

/* The other files are finished first, so all of them exist once the requested one does. */
static int write_with_others(struct backup_work *in, struct error *err)
{
    struct set_work set = {.first = in, .others = xcalloc(in->request->n_others, sizeof *set.others)};
    struct backup_pause pause = {.host = in->host, .count = in->request->n_others + 1, .use = write_set, .ud = &set};
    pause.volumes = (const VolumeSpec **)arena_alloc(&in->arena, pause.count * sizeof(void *));
    for (size_t i = 0; i < pause.count; i++) {
        pause.volumes[i] = last_volume(i < in->request->n_others ? in->request->others[i] : in->request);
    }
    int status = backup_pause_run(&pause, err);
    for (size_t i = 0; i < set.begun && status == STATUS_OK; i++) {
        note_pause(&set.others[i], pause.consistency);
        status = finish_file(in->host, set.others[i].request->id, &set.others[i].facts, err);
    }
    for (size_t i = 0; i < set.begun; i++) {
        if (status != STATUS_OK) {
            host_backup_remove(in->host, set.others[i].request->id);
        }
        transfers__lock(in->host);
        remove_job(in->host, set.others[i].request->id);
        transfers__unlock(in->host);
        json_decref(set.others[i].volumes);
    }
    free(set.others);
    if (status != STATUS_OK) {
        return status;
    }
    if (!pause.was_needed) {
        return write_file(in, err);
    }
    note_pause(in, pause.consistency);
    return STATUS_OK;
}

/* ---- an instance with its own volumes ---- */

static int write_paused(void *ud, struct error *err)
{
    struct backup_work *in = ud;
    in->last.is_paused = true;
    return write_file(in, err);
}

static int write_with_carried(struct backup_work *in, struct error *err)
{
    const Request *request = in->request;
    const VolumeSpec *root = last_volume(request);
    if (root == NULL || !volume__is_root(root) || request->accepts_inconsistent) {
        return write_file(in, err);
    }
    struct backup_pause pause = {.host = in->host, .count = request->n_carried + 1, .use = write_paused, .ud = in};
    pause.volumes = (const VolumeSpec **)arena_alloc(&in->arena, pause.count * sizeof(void *));
    for (size_t i = 0; i < pause.count; i++) {
        pause.volumes[i] = i == 0 ? root : last_volume(request->carried[i - 1]);
    }
    if (backup_pause_run(&pause, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!pause.was_needed) {
        return write_file(in, err);
    }
    note_pause(in, pause.consistency);
    return STATUS_OK;
}

static int write_requested(struct backup_work *in, struct error *err)
{
    if (in->request->n_carried > 0) {
        return write_with_carried(in, err);
    }
    return in->request->n_others > 0 ? write_with_others(in, err) : write_file(in, err);
}

static void backup_main(struct host *host, void *arg)
{
    struct backup_work *in = arg;
    struct error err = ERROR_INIT;
    int status = write_requested(in, &err);
    crash_point("backup:packed");
    if (status == STATUS_OK) {
        status = finish_file(host, in->request->id, &in->facts, &err);
    }
    if (status != STATUS_OK) {
        host_backup_remove(host, in->request->id);
    }
    transfers__lock(host);
    struct backup_job *job = find_job(host, in->request->id);
    job->running = false;
    job->err = err;
    job->facts = in->facts;
    pthread_cond_broadcast(&host->transfers->lock.changed);
    transfers__unlock(host);
    json_decref(in->volumes);
    arena_clear(&in->arena);
    free(in);
}

/* ---- the request ---- */

static int start_job(struct host *host, const Request *request, struct error *err)
{
    if (!add_job(host, request->id)) {
        return STATUS_OK;
    }
    struct backup_work *work = xcalloc(1, sizeof *work);
    work->host = host;
    work->volumes = json_array();
    arena_init(&work->arena);
    work->request = (const Request *)codec_copy(&request->base, &work->arena);
    int status = create_file(host, request->id, err);
    if (status == STATUS_OK) {
        status = host__deep_thread(host, backup_views_stack_bytes(request), backup_main, work, err);
    }
    if (status != STATUS_OK) {
        host_backup_remove(host, request->id);
        transfers__lock(host);
        remove_job(host, request->id);
        transfers__unlock(host);
        json_decref(work->volumes);
        arena_clear(&work->arena);
        free(work);
    }
    return status;
}

/* Returns true if the job has ended, with its result in *err. */
static bool wait_for_end(struct host *host, const char *id, struct file_facts *facts, struct error *err)
{
    int64_t until = time_mono_ms() + ANSWER_MS;
    transfers__lock(host);
    struct backup_job *job;
    while ((job = find_job(host, id)) != NULL && job->running && time_mono_ms() < until && !host->stopping) {
        waitable_lock_wait(&host->transfers->lock, HOST_WAIT_SLICE_MS);
    }
    bool ended = job == NULL || !job->running;
    if (job != NULL && ended) {
        if (job->err.code != STATUS_OK) {
            *err = job->err;
        }
        *facts = job->facts;
        remove_job(host, id);
    }
    transfers__unlock(host);
    return ended;
}

static int64_t backup_size(const struct host *host, const char *id, bool finished)
{
    struct stat st;
    char *path = backups__path(host, id, finished);
    int64_t size = stat(path, &st) == 0 ? st.st_size : -1;
    free(path);
    return size;
}

/* For a file whose job has been reported already, or belonged to an earlier daemon. Some file systems have no
 * attributes; the contents are then unknown. */
static struct file_facts recall_facts(const struct host *host, const Request *request)
{
    struct file_facts facts = {0};
    char *path = backups__path(host, request->id, true);
    const bool is_stored =
        getxattr(path, FACTS_ATTRIBUTE, &facts, sizeof facts) >= (ssize_t)offsetof(struct file_facts, silent_changes);
    free(path);
    if (is_stored) {
        facts.consistency[sizeof facts.consistency - 1] = '\0';
        facts.silent_changes[sizeof facts.silent_changes - 1] = '\0';
        return facts;
    }
    const VolumeSpec *last = last_volume(request);
    if (last != NULL && volume_has_disk(last) && last->kind != COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT) {
        return (struct file_facts){.consistency = CONSISTENCY_CRASH};
    }
    return (struct file_facts){0};
}

int backups__make(struct host *host, const Request *request, Covey__Internal__V1__MakeBackupResponse *out,
                  struct arena *arena, struct error *err)
{
    *err = (struct error)ERROR_INIT;
    if (!host__name_ok(request->id)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid backup ID");
    }
    struct file_facts facts = recall_facts(host, request);
    if (backup_size(host, request->id, true) < 0 && start_job(host, request, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool ended = wait_for_end(host, request->id, &facts, err);
    if (err->code != STATUS_OK) {
        return (int)err->code;
    }
    out->size = backup_size(host, request->id, true);
    out->done = ended && out->size >= 0;
    out->consistency = (char *)(out->done ? consistency_named(facts.consistency) : "");
    out->in_use = facts.in_use != 0;
    out->contents = facts.contents;
    out->omitted = facts.omitted;
    out->silent_changes = arena_strdup(arena, facts.silent_changes);
    out->size = out->done ? out->size : backup_size(host, request->id, false);
    transfers__lock(host);
    const struct backup_job *job = find_job(host, request->id);
    if (job != NULL && !out->done && !str_empty(request->restic)) {
        out->size = job->progress.bytes;
        out->waiting = job->progress.waiting;
    }
    transfers__unlock(host);
    return STATUS_OK;
}

void backups__stop_all(struct host *host)
{
    transfers__lock(host);
    for (const struct backup_job *job = host->transfers->backups; job != NULL; job = job->next) {
        char *path = backups__path(host, job->id, false);
        if (job->running && unlink(path) < 0 && errno != ENOENT) {
            log_warn("backup.stop", "path=%s errno=%d", path, errno);
        }
        free(path);
    }
    pthread_cond_broadcast(&host->transfers->lock.changed); /* waiting calls notice host->stopping */
    transfers__unlock(host);
}

void backups__free(struct host *host)
{
    while (host->transfers->backups != NULL) {
        remove_job(host, host->transfers->backups->id);
    }
}
