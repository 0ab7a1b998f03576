/* `restic-init` creates a repository, and `restic-backup` saves the volumes of one backup as one snapshot. Each
 * volume's directory is stored at the path that it has in an archive, with the IDs that the container sees. */
#include "restic_parent.h"

#include "proto/core/cleanup.h"
#include "segment_plan.h"
#include "served_mount.h"
#include "server/helpers/archive/commands.h"
#include "server/helpers/common/confine.h"
#include "server/helpers/common/portable_files.h"
#include "server/model/machines/machine_files.h"
#include "server/model/machines/machine_state_keys.h"
#include "sparse_files.h"
#include <fcntl.h>
#include <linux/openat2.h>
#include <string.h>
#include <sys/statvfs.h>

enum {
    /* restic also reports an incomplete snapshot when it has stored a damaged file again, or one has just changed. */
    ATTEMPTS_MAX = 3,
    PARENT_DIGITS = 32,  /* with a part of the ID, restic looks in the repository, and not in its cache */
    RESERVE_PERCENT = 5, /* of a directory target's file system stay free, but at most the next number */
    RESERVE_BYTES_MAX = 256 << 20,
    MAPPED_BYTES_MIN = 1 << 20, /* the block count of a larger file may be far from its data */
};

int helper__restic_init(const json_t *in, json_t *out, struct error *err)
{
    struct restic_session session;
    struct restic_run run = {0};
    if (restic__open(in, &session, err) != STATUS_OK ||
        (*helper__text(session.repository, "directory") != '\0' &&
         dir_make(helper__text(session.repository, "location"), 0700, err) != STATUS_OK)) {
        return (int)err->code;
    }
    RESTIC_ADD(&session, &run, "init", "--json", "--repository-version=2", RESTIC_FRESH_CACHE);
    return restic__run(&session, &run, err);
}

struct saving {
    struct restic_session session;
    const json_t *volumes;
    struct id_ranges ids;        /* of the last volume */
    struct restic_mount *mounts; /* the volumes, and then their flags if there are any */
    json_t *flagged;             /* the prefixes of those volumes, as keys */
    bool has_surveyed;
    size_t surveyed;                            /* the volume that is being surveyed */
    int64_t data_bytes;                         /* that a restore writes for the last volume */
    int64_t snapshot_bytes, snapshot_own_bytes; /* the same for the others, and the part that their successors lack */
    int successor;                              /* the directory of the volume after the surveyed one, or -1 */
    struct sparse_files sparse;
    struct restic_parent parent;
    struct segment_plan *disks; /* NULL unless the volumes have disks that are stored in segments */
    const char *previous;       /* the snapshot from which the next run takes unchanged files, or NULL */
    json_t *new_data; /* as keys: the files in which a verbose run has found data that the repository lacked */
    json_t *summary;
    int64_t added_bytes;
    bool has_vanished_files, has_flags; /* in the last run */
    bool has_read_all;
};

/* A snapshot may have another map than the volume has now. An idmapped mount then shows it with the current one. */
static int mount_volumes(struct saving *saving, struct error *err)
{
    const int64_t size = helper__number(saving->session.in, "size", 0);
    const size_t count = json_array_size(saving->volumes);
    struct id_ranges former = {0};
    int users = -1;
    saving->mounts = arena_alloc(&saving->session.arena, (count + 1) * sizeof *saving->mounts);
    for (size_t i = count; i-- > 0;) {
        const json_t *volume = json_array_get(saving->volumes, i);
        struct id_ranges ids = {0}, shift = {0};
        if (id_ranges_of_volume(helper__text(volume, "volume"), size, &ids, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (i + 1 == count) {
            saving->ids = ids;
        }
        const bool differs = !id_ranges_equal(&ids, &saving->ids);
        if (differs && (users < 0 || !id_ranges_equal(&ids, &former))) {
            id_ranges_compose(&ids, &saving->ids, &shift);
            users = helper__open_users(id_ranges_json(&shift), err);
            former = ids;
        }
        if (differs && users < 0) {
            return (int)err->code;
        }
        const char *target = arena_printf(&saving->session.arena, "/%s", helper__text(volume, "prefix"));
        saving->mounts[i] = (struct restic_mount){helper__text(volume, "volume"), target, false, differs ? users : -1};
    }
    return STATUS_OK;
}

/* A restore leaves out holes and preallocated blocks, but writes compressed and shared data in full. */
static int64_t measure_file(int fd, const struct stat *st)
{
    AUTO(sparse_map__free) struct sparse_map map = {0};
    if (!S_ISREG(st->st_mode)) {
        return st->st_blocks * S_BLKSIZE;
    }
    const bool is_mapped = st->st_size >= MAPPED_BYTES_MIN && sparse_map__find(fd, st->st_size, &map);
    const int64_t bytes = is_mapped ? map.data_blocks * SPARSE_BLOCK_BYTES : st->st_blocks * S_BLKSIZE;
    return bytes / (st->st_nlink > 1 ? (int64_t)st->st_nlink : 1);
}

/* A restore shares data only between files with the same path, and may share all that both have. */
static int64_t measure_own_data(int successor, const char *path, const struct stat *st, int64_t bytes)
{
    struct stat next;
    if (successor < 0 || !S_ISREG(st->st_mode) || st->st_nlink > 1) {
        return 0;
    }
    AUTO(close_descriptor)
    const int fd = helper__open_within(successor, path, O_PATH | O_NOFOLLOW, 0, RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS);
    if (fd < 0 || fstat(fd, &next) < 0) {
        return errno == ENOENT ? bytes : 0;
    }
    return st->st_size > next.st_size && bytes > next.st_size ? bytes - next.st_size : 0;
}

static void add_up_file(struct saving *saving, int fd, const struct stat *st, const char *path)
{
    const int64_t bytes = measure_file(fd, st);
    if (saving->surveyed + 1 == json_array_size(saving->volumes)) {
        saving->data_bytes += bytes;
        return;
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    saving->snapshot_bytes += bytes;
    saving->snapshot_own_bytes +=
        measure_own_data(saving->successor, restic__unescape(&arena, path, strlen(path)), st, bytes);
}

/* A host without FUSE can show no packed file. */
static void survey_file(void *ud, int fd, const struct stat *st, const char *path)
{
    struct saving *saving = ud;
    struct arena *arena = &saving->session.arena;
    const struct restic_mount *mount = &saving->mounts[saving->surveyed];
    const json_t *volume = json_array_get(saving->volumes, saving->surveyed);
    if (json_is_true(json_object_get(volume, "disk")) || json_is_true(json_object_get(volume, "machine"))) {
        return;
    }
    add_up_file(saving, fd, st, path);
    if (sparse__is_candidate(st) && (saving->sparse.count > 0 || served_mount__check(ERROR_IGNORED) == STATUS_OK)) {
        const char *name = arena_printf(arena, "%s/%s", mount->target, restic__unescape(arena, path, strlen(path)));
        sparse_files__add(&saving->sparse, fd, mount->users, name, arena);
    }
}

/* The token lasts as long as the manifest, so the packed files of the parent have the same one. */
static void prepare_sparse_files(struct saving *saving)
{
    char digest[65];
    sha256_hex(saving->parent.next.key, sizeof saving->parent.next.key, digest);
    memcpy(saving->sparse.token, digest, SPARSE_TOKEN_DIGITS);
    saving->sparse.is_unprivileged = saving->ids.count > 0;
    saving->sparse.linked = json_object();
}

/* Finds flags and sparse files beside the first run. The latter stop that run with ABORTED. */
static int survey_volumes(void *ud, struct error *err)
{
    struct saving *saving = ud;
    struct arena *arena = &saving->session.arena;
    const char *directory = arena_printf(arena, "%s/flags", helper__text(saving->session.in, "run"));
    const json_t *volume = NULL;
    size_t i = 0;
    saving->has_surveyed = true;
    prepare_sparse_files(saving);
    saving->mounts[json_array_size(saving->volumes)] = (struct restic_mount){directory, RESTIC_FLAGS, false, -1};
    json_array_foreach(saving->volumes, i, volume)
    {
        const char *prefix = helper__text(volume, "prefix");
        bool found = false;
        AUTO(close_descriptor)
        const int successor =
            open(helper__text(json_array_get(saving->volumes, i + 1), "volume"), O_PATH | O_DIRECTORY | O_CLOEXEC);
        saving->surveyed = i;
        saving->successor = successor;
        if (restic__list_flags(helper__text(volume, "volume"), arena_printf(arena, "%s/%s", directory, prefix),
                               (struct restic_observer){survey_file, saving}, &found, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (found) {
            json_object_set_new(saving->flagged, prefix, json_true());
        }
    }
    return saving->sparse.count == 0 ? STATUS_OK : error_set(err, STATUS_ABORTED, "restic is reading holes");
}

/* Leaves out the host's own files, the memory of a machine, and a disk in segments. `directory` is a pattern. */
static void exclude_host_files(struct saving *saving, struct restic_run *run, const char *directory, bool machine)
{
    struct restic_session *session = &saving->session;
    if (saving->disks != NULL) {
        RESTIC_ADD(session, run, arena_printf(&session->arena, "--exclude=%s/rootfs/" MACHINE_DISK_NAME, directory));
    }
    RESTIC_ADD(session, run, arena_printf(&session->arena, "--exclude=%s/" VOLUME_MARKS "*", directory),
               arena_printf(&session->arena, "--exclude=%s/" BACKUP_CONFIG "*", directory));
    if (machine) {
        RESTIC_ADD(session, run,
                   arena_printf(&session->arena, "--exclude=%s/rootfs/" MACHINE_STATE_NAME "*", directory));
    }
}

static void read_status(void *ud, const char *line)
{
    struct saving *saving = ud;
    const bool is_about_file = strstr(line, "\"message_type\":\"verbose_status\"") != NULL;
    if (is_about_file && strstr(line, "\"data_size\":0,") != NULL) { /* nearly all of those lines */
        return;
    }
    json_t *status = json_loads(line, 0, NULL);
    if (is_about_file) {
        json_object_set_new(saving->new_data, helper__text(status, "item"), json_true());
        json_decref(status);
        return;
    }
    if (str_eq(helper__text(status, "message_type"), "summary")) {
        json_decref(saving->summary);
        saving->summary = status;
        saving->added_bytes += helper__number(status, "data_added_packed", 0);
        if (strlen(helper__text(status, "snapshot_id")) == RESTIC_ID_DIGITS) {
            saving->previous = arena_strdup(&saving->session.arena, helper__text(status, "snapshot_id"));
        }
        return;
    }
    restic__send(&saving->session, json_pack("{s:I}", "bytes", (json_int_t)helper__number(status, "bytes_done", 0)));
    json_decref(status);
}

/* A pool without snapshots lets files vanish while restic reads them. restic would store a vanished link without its
 * target, and could not restore that. */
static bool is_vanished_file(void *ud, const char *message)
{
    struct saving *saving = ud;
    const bool vanished = str_eq(strrchr(message, ':'), ": no such file or directory") &&
                          strstr(message, " /backup/") != NULL && strstr(message, "readlink /backup/") == NULL &&
                          strstr(message, "could not be loaded") == NULL;
    saving->has_vanished_files = saving->has_vanished_files || vanished;
    return vanished;
}

enum pass {
    PASS_PLAIN,
    PASS_WITHOUT_REREADS, /* leaves out the files that the next pass must read */
    PASS_ONLY_DISKS,      /* leaves out all files, and lets restic choose the parent */
    PASS_VERBOSE,         /* fills `new_data` */
};

static struct restic_run describe_run(struct saving *saving, enum pass pass)
{
    struct restic_session *session = &saving->session;
    const size_t count = json_array_size(saving->volumes);
    const bool machine = json_is_true(json_object_get(json_array_get(saving->volumes, 0), "machine"));
    struct restic_run run = {.lock = RESTIC_SHARED_LOCK,
                             .mounts = saving->mounts,
                             .mount_count = count + (json_object_size(saving->flagged) > 0),
                             .file = "/backup/index.json",
                             .file_text = json_dumps(json_object_get(session->in, "index"), JSON_INDENT(1)),
                             .ids = &saving->ids,
                             .on_output = read_status,
                             .on_error = is_vanished_file,
                             .meanwhile = saving->has_surveyed ? NULL : survey_volumes,
                             .ud = saving};
    RESTIC_ADD(session, &run, "backup", "--json", "--no-scan", "--host", helper__text(session->in, "host"), "--tag",
               helper__text(session->in, "key"), "--tag", helper__text(session->in, "subject"), "/backup");
    if (pass == PASS_ONLY_DISKS) {
        RESTIC_ADD(session, &run, "--exclude=/backup/*", "--exclude=!" SEGMENTS_DIRECTORY);
    } else if (saving->previous != NULL) {
        RESTIC_ADD(session, &run, arena_printf(&session->arena, "--parent=%.*s", PARENT_DIGITS, saving->previous));
    } else {
        RESTIC_ADD(session, &run, "--force");
    }
    if (saving->disks != NULL) {
        run.served = segment_view__files(&saving->disks->next.disks, &session->arena);
        run.served_at = SEGMENTS_DIRECTORY;
    } else if (saving->sparse.count > 0) {
        run.served = sparse_files__view(&saving->sparse, &session->arena);
        run.served_at = SPARSE_DIRECTORY;
        run.covers = saving->sparse.covers;
        run.cover_count = saving->sparse.count;
    }
    exclude_host_files(saving, &run, saving->mounts[count - 1].target, machine);
    if (count > 1) {
        const char *first = saving->mounts[0].target;
        exclude_host_files(saving, &run,
                           arena_printf(&session->arena, "%.*s/*", (int)(strrchr(first, '/') - first), first), machine);
    }
    for (size_t i = 0; pass == PASS_WITHOUT_REREADS && i < json_array_size(saving->parent.rereads); i++) {
        const char *pattern = json_string_value(json_array_get(saving->parent.rereads, i));
        RESTIC_ADD(session, &run, "--exclude", pattern);
        if (saving->sparse.count > 0) {
            RESTIC_ADD(session, &run, arena_printf(&session->arena, "--exclude=%s" SPARSE_SUFFIX, pattern));
        }
    }
    if (pass == PASS_VERBOSE) {
        RESTIC_ADD(session, &run, "--verbose=2");
    }
    return run;
}

/* A prune has removed the parent, or its file is damaged. */
static bool lacks_parent(const struct saving *saving, const struct restic_run *run)
{
    return saving->previous != NULL && run->exit_code == RESTIC_EXIT_FAILED &&
           (strstr(run->last_message, "no matching ID") != NULL ||
            strstr(run->last_message, "failed to load snapshot") != NULL);
}

static int run_until_complete(struct saving *saving, enum pass pass, struct error *err)
{
    for (unsigned attempts = 1;; attempts++) {
        struct restic_run run = describe_run(saving, pass);
        saving->has_vanished_files = false;
        saving->has_flags = run.mount_count > json_array_size(saving->volumes);
        saving->has_read_all = saving->has_read_all || saving->previous == NULL;
        const int status = restic__try(&saving->session, &run, err);
        if (run.cover_count < saving->sparse.count && (status == STATUS_OK || status == STATUS_ABORTED)) {
            *err = (struct error)ERROR_INIT;
            attempts = 0;
            continue;
        }
        if (status != STATUS_OK) {
            return status;
        }
        if (run.exit_code == RESTIC_EXIT_INCOMPLETE && run.errors == 0 && saving->has_vanished_files) {
            return STATUS_OK;
        }
        if (attempts < ATTEMPTS_MAX && lacks_parent(saving, &run)) {
            saving->previous = NULL;
        } else if (attempts == ATTEMPTS_MAX || run.exit_code != RESTIC_EXIT_INCOMPLETE) {
            return restic__result(&run, err);
        }
    }
}

/* Makes the next run read all files. The stamps of segments make any parent safe for them, so a snapshot with nothing
 * else becomes the parent. If restic cannot save one, the next run reads the segments too, and reports the cause. */
static int drop_parent(struct saving *saving, struct error *err)
{
    saving->previous = NULL;
    if (saving->disks == NULL || (!saving->disks->keeps_stamps && saving->summary == NULL) ||
        json_is_true(json_object_get(saving->session.in, "read_all"))) {
        return STATUS_OK;
    }
    struct restic_run run = describe_run(saving, PASS_ONLY_DISKS);
    saving->has_read_all = true;
    return restic__try(&saving->session, &run, err);
}

/* restic has no option to read chosen files, but it reads those that the parent lacks. */
static int reread_files(struct saving *saving, struct error *err)
{
    const enum pass pass = json_object_size(saving->parent.suspects) > 0 ? PASS_VERBOSE : PASS_PLAIN;
    const int status =
        saving->parent.reads_all ? drop_parent(saving, err) : run_until_complete(saving, PASS_WITHOUT_REREADS, err);
    if (status != STATUS_OK) {
        return status;
    }
    return run_until_complete(saving, pass, err);
}

/* Few backups have files that must be read again, or flags. Both searches therefore run beside restic, and further
 * snapshots replace the first one if they find any. A prune forgets all but the last. */
static int save_snapshot(struct saving *saving, struct error *err)
{
    struct restic_parent *parent = &saving->parent;
    const bool compares = parent->reads_all && parent->old_file != NULL;
    saving->previous = parent->old.snapshot;
    if ((parent->reads_all && drop_parent(saving, err) != STATUS_OK) ||
        run_until_complete(saving, compares ? PASS_VERBOSE : PASS_PLAIN, err) != STATUS_OK ||
        restic__await_scan(parent, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!saving->has_read_all && (parent->reads_all || json_array_size(parent->rereads) > 0)) {
        return reread_files(saving, err);
    }
    const bool lacks_flags = json_object_size(saving->flagged) > 0 && !saving->has_flags;
    return lacks_flags ? run_until_complete(saving, PASS_PLAIN, err) : STATUS_OK;
}

static int scan_and_save(struct saving *saving, struct error *err)
{
    const char *item = NULL;
    const json_t *unused = NULL;
    const int status = restic__begin_scan(&saving->session, &saving->parent, err) == STATUS_OK
                           ? save_snapshot(saving, err)
                           : (int)err->code;
    restic__end_scan(&saving->parent);
    if (status != STATUS_OK) {
        return status;
    }
    if (saving->disks != NULL && segment_plan__revise(saving->disks) &&
        run_until_complete(saving, PASS_PLAIN, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (*helper__text(saving->summary, "snapshot_id") == '\0') {
        return error_set(err, STATUS_INTERNAL, "restic has not reported its snapshot");
    }
    json_object_foreach(saving->new_data, item, unused)
    {
        restic__note_new_data(&saving->parent, item);
    }
    return STATUS_OK;
}

/* On a full file system, no backup could be deleted or pruned. restic reports a directory that cannot be opened. */
static void keep_reserve(struct restic_session *session)
{
    const char *directory = helper__text(session->repository, "directory");
    struct statvfs space;
    session->guarded = *directory != '\0' ? open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    if (session->guarded >= 0 && fstatvfs(session->guarded, &space) == 0) {
        const uint64_t share = space.f_blocks * space.f_frsize / 100 * RESERVE_PERCENT;
        session->free_bytes_min = share < RESERVE_BYTES_MAX ? (int64_t)share : RESERVE_BYTES_MAX;
    }
}

/* An older key has opened the repository. The new backup must be readable with the first key alone. */
static int add_first_key(struct restic_session *session, struct error *err)
{
    const char *keys = helper__text(session->repository, "encryption_keys");
    struct restic_run run = {.lock = RESTIC_SHARED_LOCK,
                             .file = "/password",
                             .file_text = arena_strndup(&session->arena, keys, strcspn(keys, ","))};
    RESTIC_ADD(session, &run, "key", "add", "--new-password-file", run.file, "--user=covey", "--host=covey");
    return restic__run(session, &run, err);
}

/* A host without FUSE stores a disk as one file. */
static int plan_disks(struct saving *saving, json_t *out, struct error *err)
{
    struct error why = ERROR_INIT;
    if (*helper__text(saving->session.in, "disk_id") == '\0') {
        return STATUS_OK;
    }
    if (served_mount__check(&why) != STATUS_OK) {
        json_object_set_new(out, "obstacle", json_string(why.text));
        return STATUS_OK;
    }
    saving->parent.skips_disks = true;
    saving->disks = arena_alloc(&saving->session.arena, sizeof *saving->disks);
    return segment_plan__create(&saving->session, saving->disks, err);
}

static void finish_disks(struct saving *saving, json_t *out)
{
    const struct segment_plan *plan = saving->disks;
    const json_t *in = saving->session.in;
    segment_manifest__write(&plan->next, arena_printf(&saving->session.arena, "%s/disks", helper__text(in, "run")),
                            helper__text(in, "disk_manifest"));
    json_object_update_new(out, json_pack("{s:o, s:I, s:I, s:I}", "disks", segment_plan__describe(plan), "read_bytes",
                                          (json_int_t)*plan->next.disks.read_bytes, "reread_bytes",
                                          (json_int_t)plan->reread_bytes, "reread_ms", (json_int_t)plan->reread_ms));
}

static json_t *describe_silent_changes(const struct saving *saving)
{
    struct buf text = {0};
    if (saving->disks != NULL && saving->disks->changed != NULL) {
        buf_printf(&text,
                   " The data of %s differs, although the pool shows no write there. The new backup has read the "
                   "whole disk.",
                   saving->disks->changed);
    }
    if (saving->disks != NULL && saving->disks->unreadable != NULL) {
        buf_printf(&text, " The data of %s cannot be read. The new backup has it from the previous one.",
                   saving->disks->unreadable);
    }
    const char *files = restic__describe_silent_changes(&saving->parent);
    buf_printf(&text, "%s%s", *files != '\0' ? " " : "", files);
    json_t *description = json_string(text.len > 0 ? text.data + 1 : "");
    buf_free(&text);
    return description;
}

/* Input: "volumes" and "size" as for `backup`, "index", "host", the tags "key" and "subject", "manifest" (the file that
 * describes the parent) and "read_all". For the last volume: its "baseline", "in_use", and "view", which is "snapshot",
 * "copy" or "in-place". Output: "snapshot", "bytes" (the size of all files), "added_bytes", "flagged",
 * "silent_changes", "data_bytes" (of the last volume's files), "snapshot_bytes", "snapshot_own_bytes" and,
 * with packed files, their token as "sparse".
 *
 * With "disk_id", which names the present state of the last volume, the disks are stored in segments. Further input:
 * "disk_manifest", the "state" of each volume, and that of the previous backup as "base" (disk_changes.h). Further
 * output: "disks", "read_bytes", "reread_bytes" and "reread_ms", or else the "obstacle". */
int helper__restic_backup(const json_t *in, json_t *out, struct error *err)
{
    struct saving saving = {
        .volumes = json_object_get(in, "volumes"), .flagged = json_object(), .new_data = json_object()};
    if (json_array_size(saving.volumes) == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup has no volume");
    }
    if (restic__open(in, &saving.session, err) != STATUS_OK || mount_volumes(&saving, err) != STATUS_OK) {
        return (int)err->code;
    }
    keep_reserve(&saving.session);
    if (plan_disks(&saving, out, err) != STATUS_OK || scan_and_save(&saving, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool used_first = saving.session.keys == helper__text(saving.session.repository, "encryption_keys");
    if (!used_first && add_first_key(&saving.session, err) != STATUS_OK) {
        return (int)err->code;
    }
    restic__keep_parent(&saving.parent, helper__text(saving.summary, "snapshot_id"));
    if (saving.disks != NULL) {
        finish_disks(&saving, out);
    }
    json_object_set(out, "snapshot", json_object_get(saving.summary, "snapshot_id"));
    json_object_set(out, "bytes", json_object_get(saving.summary, "total_bytes_processed"));
    json_object_set_new(out, "data_bytes", json_integer(saving.data_bytes));
    json_object_set_new(out, "snapshot_bytes", json_integer(saving.snapshot_bytes));
    json_object_set_new(out, "snapshot_own_bytes", json_integer(saving.snapshot_own_bytes));
    if (saving.sparse.count > 0) {
        json_object_set_new(out, "sparse", json_string(saving.sparse.token));
    }
    json_object_set(out, "flagged", saving.flagged);
    json_object_set_new(out, "added_bytes", json_integer(saving.added_bytes));
    json_object_set_new(out, "silent_changes", describe_silent_changes(&saving));
    return STATUS_OK;
}
