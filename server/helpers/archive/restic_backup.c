/* `restic-init` creates a repository, and `restic-backup` saves the volumes of one backup as one snapshot. Each
 * volume's directory is stored at the path that it has in an archive, with the IDs that the container sees. */
#include "restic.h"

#include "commands.h"
#include "server/helpers/common/confine.h"
#include "server/helpers/common/portable_files.h"
#include "server/model/machine_state_keys.h"
#include <fcntl.h>
#include <string.h>
#include <sys/statvfs.h>

enum {
    /* restic also reports an incomplete snapshot when it has stored a damaged file again, or one has just changed. */
    ATTEMPTS_MAX = 3,
    RESERVE_PERCENT = 5, /* of a directory target's file system stay free, but at most the next number */
    RESERVE_BYTES_MAX = 256 << 20,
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
    json_t *summary;
    int64_t added_bytes;
    bool has_vanished_files; /* in the last run */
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

static int list_flags(void *ud, struct error *err)
{
    struct saving *saving = ud;
    struct arena *arena = &saving->session.arena;
    const char *directory = arena_printf(arena, "%s/flags", helper__text(saving->session.in, "run"));
    const json_t *volume = NULL;
    size_t i = 0;
    saving->mounts[json_array_size(saving->volumes)] = (struct restic_mount){directory, RESTIC_FLAGS, false, -1};
    json_array_foreach(saving->volumes, i, volume)
    {
        const char *prefix = helper__text(volume, "prefix");
        bool found = false;
        if (restic__list_flags(helper__text(volume, "volume"), arena_printf(arena, "%s/%s", directory, prefix), &found,
                               err) != STATUS_OK) {
            return (int)err->code;
        }
        if (found) {
            json_object_set_new(saving->flagged, prefix, json_true());
        }
    }
    return STATUS_OK;
}

/* Leaves out the host's own files, and the memory of a machine. `directory` is a pattern. */
static void exclude_host_files(struct restic_session *session, struct restic_run *run, const char *directory,
                               bool machine)
{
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
    json_t *status = json_loads(line, 0, NULL);
    if (str_eq(helper__text(status, "message_type"), "summary")) {
        json_decref(saving->summary);
        saving->summary = status;
        saving->added_bytes += helper__number(status, "data_added_packed", 0);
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

static int run_until_complete(struct saving *saving, struct restic_run *run, struct error *err)
{
    unsigned attempts = 0;
    do {
        saving->has_vanished_files = false;
        if (restic__try(&saving->session, run, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (run->exit_code == RESTIC_EXIT_INCOMPLETE && run->errors == 0 && saving->has_vanished_files) {
            return STATUS_OK;
        }
    } while (run->exit_code == RESTIC_EXIT_INCOMPLETE && ++attempts < ATTEMPTS_MAX);
    return restic__result(run, err);
}

/* The search for flags takes a fifth as long as a backup without changes, and few volumes have any. It therefore runs
 * beside restic, and a second snapshot adds the flags. A prune forgets the first one. */
static int save_snapshot(struct saving *saving, struct error *err)
{
    struct restic_session *session = &saving->session;
    const size_t count = json_array_size(saving->volumes);
    const bool machine = json_is_true(json_object_get(json_array_get(saving->volumes, 0), "machine"));
    struct restic_run run = {.lock = RESTIC_SHARED_LOCK,
                             .mounts = saving->mounts,
                             .mount_count = count,
                             .file = "/backup/index.json",
                             .file_text = json_dumps(json_object_get(session->in, "index"), JSON_INDENT(1)),
                             .ids = &saving->ids,
                             .on_output = read_status,
                             .on_error = is_vanished_file,
                             .meanwhile = list_flags,
                             .ud = saving};
    RESTIC_ADD(session, &run, "backup", "--json", "--no-scan", "--host", helper__text(session->in, "host"), "--tag",
               helper__text(session->in, "key"), "--tag", helper__text(session->in, "subject"), "/backup");
    exclude_host_files(session, &run, saving->mounts[count - 1].target, machine);
    if (count > 1) {
        const char *first = saving->mounts[0].target;
        exclude_host_files(session, &run,
                           arena_printf(&session->arena, "%.*s/*", (int)(strrchr(first, '/') - first), first), machine);
    }
    const int status = run_until_complete(saving, &run, err);
    if (status != STATUS_OK || json_object_size(saving->flagged) == 0) {
        return status;
    }
    run.mount_count++;
    return run_until_complete(saving, &run, err);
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

/* Input: "volumes" and "size" as for `backup`, "index", "host" (by which restic finds the previous snapshot), and the
 * tags "key" and "subject". Output: "snapshot", "bytes" (the size of all files), "added_bytes" and
 * "flagged". */
int helper__restic_backup(const json_t *in, json_t *out, struct error *err)
{
    struct saving saving = {.volumes = json_object_get(in, "volumes"), .flagged = json_object()};
    if (json_array_size(saving.volumes) == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup has no volume");
    }
    if (restic__open(in, &saving.session, err) != STATUS_OK || mount_volumes(&saving, err) != STATUS_OK) {
        return (int)err->code;
    }
    keep_reserve(&saving.session);
    if (save_snapshot(&saving, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (*helper__text(saving.summary, "snapshot_id") == '\0') {
        return error_set(err, STATUS_INTERNAL, "restic has not reported its snapshot");
    }
    json_object_set(out, "snapshot", json_object_get(saving.summary, "snapshot_id"));
    json_object_set(out, "bytes", json_object_get(saving.summary, "total_bytes_processed"));
    json_object_set(out, "flagged", saving.flagged);
    json_object_set_new(out, "added_bytes", json_integer(saving.added_bytes));
    const bool used_first = saving.session.keys == helper__text(saving.session.repository, "encryption_keys");
    return used_first ? STATUS_OK : add_first_key(&saving.session, err);
}
