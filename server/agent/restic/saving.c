/* Saves volumes in a repository, and writes their record. See records.h. */
#include "records.h"

#include "disks.h"
#include "proto/core/json_text.h"
#include "server/agent/storage/disk.h"
#include "server/agent/system/host_context.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { MANIFEST_AGE_S_MAX = 100 * 24 * 3600 }; /* longer than a quarterly schedule pauses */

static int watch_saving(void *ud, const struct restic_progress *progress, struct error *err)
{
    const struct restic_saving *saving = ud;
    saving->report(saving->ud, progress);
    return access(saving->file, F_OK) == 0 ? STATUS_OK : error_set(err, STATUS_CANCELLED, "The backup was cancelled");
}

static json_t *describe_volumes(const json_t *volumes)
{
    json_t *list = json_deep_copy(volumes), *volume = NULL;
    size_t i = 0;
    json_array_foreach(list, i, volume)
    {
        char *disk = xasprintf("%s/" VOLUME_DISK, json_text(volume, "volume"));
        const bool has_disk =
            json_is_true(json_object_get(volume, "disk")) || json_is_true(json_object_get(volume, "machine"));
        struct stat st;
        if (has_disk && lstat(disk, &st) == 0) {
            json_object_set_new(volume, "disk_bytes", json_integer(st.st_size));
            const int64_t used = disk__used(json_text(volume, "volume"));
            json_object_set_new(volume, "disk_used_bytes", json_integer(used >= 0 ? used : st.st_size));
        }
        json_object_del(volume, "volume");
        free(disk);
    }
    return list;
}

static int write_record(const struct restic_saving *saving, json_t *index, const json_t *saved, struct error *err)
{
    const int file = open(saving->file, O_WRONLY | O_CLOEXEC | O_NOFOLLOW);
    if (file < 0) {
        return errno == ENOENT ? error_set(err, STATUS_CANCELLED, "The backup was cancelled")
                               : error_errno(err, errno, "Failed to open the backup's record");
    }
    json_t *record =
        json_pack("{s:O, s:O, s:O, s:O, s:O, s:s, s:o, s:O}", "data_bytes", json_object_get(saved, "data_bytes"),
                  "flagged", json_object_get(saved, "flagged"), "snapshot", json_object_get(saved, "snapshot"), "bytes",
                  json_object_get(saved, "bytes"), "added_bytes", json_object_get(saved, "added_bytes"), "config",
                  saving->config, "volumes", describe_volumes(saving->volumes), "index", index);
    json_object_set(record, "disks", json_object_get(saved, "disks")); /* unless that is absent */
    json_object_set(record, "snapshot_bytes", json_object_get(saved, "snapshot_bytes"));
    json_object_set(record, "snapshot_own_bytes", json_object_get(saved, "snapshot_own_bytes"));
    json_object_set(record, "sparse", json_object_get(saved, "sparse"));
    json_object_set_new(record, "format", json_integer(restic_record_format(record)));
    FILE *out = fdopen(file, "w");
    if (out == NULL) {
        core_oom();
    }
    const bool written = json_dumpf(record, out, JSON_COMPACT) == 0 && fflush(out) == 0 && fsync(file) == 0;
    const int status = written ? STATUS_OK : error_errno(err, errno, "Failed to write the backup's record");
    fclose(out);
    json_decref(record);
    return status;
}

/* Their instances or targets are probably gone. Without a manifest, a backup reads all files. */
static void remove_old_manifests(const char *directory)
{
    DIR *list = opendir(directory);
    if (list == NULL) {
        return;
    }
    for (const struct dirent *entry; (entry = readdir(list)) != NULL;) {
        struct stat st;
        if (fstatat(dirfd(list), entry->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0 && S_ISREG(st.st_mode) &&
            time(NULL) - st.st_mtime > MANIFEST_AGE_S_MAX) {
            (void)unlinkat(dirfd(list), entry->d_name, 0); /* the next backup tries again */
        }
    }
    closedir(list);
}

static json_t *manifest_path(const char *directory, const json_t *request, const char *purpose)
{
    char *subject = xasprintf("%s %s", json_text(request, "host"), purpose), name[65];
    sha256_hex(subject, strlen(subject), name);
    free(subject);
    return json_sprintf("%s/%s", directory, name);
}

/* Each instance or volume has one manifest of its files for each repository, and one of its disks for all. */
static void add_manifests(const struct host *host, const json_t *request, json_t *in)
{
    char *directory = xasprintf("%s/restic/manifests", host->state_dir);
    const char *location = json_text(json_object_get(request, "repository"), "location");
    dir_make(directory, 0700, ERROR_IGNORED); /* the backup then reads all files */
    remove_old_manifests(directory);
    json_object_set_new(in, "manifest", manifest_path(directory, request, location));
    json_object_set_new(in, "disk_manifest", manifest_path(directory, request, "disks"));
    free(directory);
}

static json_t *describe_job(const struct host *host, const struct restic_saving *saving, const json_t *request,
                            json_t *index)
{
    static const char *const views[] = {
        [RESTIC_VIEW_IN_PLACE] = "in-place", [RESTIC_VIEW_SNAPSHOT] = "snapshot", [RESTIC_VIEW_COPY] = "copy"};
    char baseline[UNCHANGED_TEXT_SIZE];
    unchanged_format(saving->baseline, baseline);
    return json_pack("{s:s, s:s, s:s, s:O?, s:O, s:I, s:b, s:s, s:s, s:b}", "key", json_text(request, "key"), "subject",
                     json_text(request, "subject"), "host", json_text(request, "host"), "index", index, "volumes",
                     saving->volumes, "size", (json_int_t)host->map.size, "read_all", (int)saving->read_all, "view",
                     views[saving->view], "baseline", baseline, "in_use", (int)saving->in_use);
}

static int run_job(struct host *host, const struct restic_saving *saving, const json_t *request,
                   const struct restic_job *job, json_t **saved, struct error *err)
{
    struct restic_disks disks;
    add_manifests(host, request, job->in);
    restic_disks__begin(host, saving, json_text(request, "disk_owner"), job->in, &disks);
    const int status = restic_run(host, job, saved, err);
    restic_disks__end(&disks, *saved);
    return status;
}

int restic_save(struct host *host, const struct restic_saving *saving, struct error *err)
{
    json_t *request = json_loads(saving->job, 0, NULL), *index = json_loads(saving->index, 0, NULL), *saved = NULL;
    const struct restic_job job = {.repository = json_object_get(request, "repository"),
                                   .command = "restic-backup",
                                   .in = describe_job(host, saving, request, index),
                                   .watch = watch_saving,
                                   .ud = (void *)saving};
    int status = STATUS_OK;
    if (job.repository == NULL || index == NULL) {
        json_decref(job.in);
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The request for the backup is not valid JSON");
    } else if (run_job(host, saving, request, &job, &saved, err) != STATUS_OK) {
        /* The leader takes NOT_FOUND for a volume that has moved. */
        err->code = err->code == STATUS_NOT_FOUND ? STATUS_FAILED_PRECONDITION : err->code;
        status = (int)err->code;
    } else {
        snprintf(*saving->silent_changes, sizeof *saving->silent_changes, "%s", json_text(saved, "silent_changes"));
        status = write_record(saving, index, saved, err);
    }
    json_decref(saved);
    json_decref(index);
    json_decref(request);
    return status;
}
