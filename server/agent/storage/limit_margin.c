/* See limit_margin.h. A record is named after its volume, and has the limit, the raised limit and the volume's path. */
#include "limit_margin.h"

#include "proto/core/cleanup.h"
#include "server/agent/system/host_context.h"
#include <dirent.h>
#include <errno.h>
#include <jansson.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    STOPPED_BYTES = 64 << 20, /* btrfs reserves quota for the changed metadata of many files at a time */
    IN_USE_BYTES = 4 << 20,
    EXCESS_BYTES_MAX = 64 << 20, /* a guest that takes one margin after another gets no further beyond its limit */
};
#define RECORDS "raised-limits"

struct quota {
    const struct storage_driver *driver;
    int64_t bytes; /* at most 0 if the volume has none */
};

static bool is_nearly_full(const char *volume)
{
    AUTO(free_memory) char *root = xasprintf("%s/rootfs", volume);
    struct statvfs fs;
    return statvfs(root, &fs) == 0 && fs.f_bavail * fs.f_frsize < STOPPED_BYTES;
}

/* A limit that the volume's parent has too is an administrator's. The other drivers keep covey's files outside the
 * guest's file system, which has a fixed size. */
static struct quota find_quota(const char *volume, bool only_if_needed)
{
    static const char *const names[] = {"cephfs", "btrfs", "dir"};
    AUTO(free_memory) char *parent = xasprintf("%.*s", (int)(strrchr(volume, '/') - volume), volume);
    for (size_t i = 0; i < countof(names); i++) {
        const struct storage_driver *driver = driver__find(names[i], ERROR_IGNORED);
        const int64_t bytes = driver->volume_limit(volume);
        if (bytes > 0 && bytes != driver->volume_limit(parent)) {
            return (struct quota){driver, bytes};
        }
    }
    const struct storage_driver *zfs = driver__find("zfs", ERROR_IGNORED); /* each question runs a program */
    return (struct quota){zfs, !only_if_needed || is_nearly_full(volume) ? zfs->volume_quota(volume) : 0};
}

static char *record_path(const struct host *host, const char *volume)
{
    return xasprintf("%s/" RECORDS "%s", host->state_dir, strrchr(volume, '/'));
}

/* A limit that is no longer the raised one has been set since. The record stays after a failure. */
static void restore_limit(const struct host *host, const char *volume)
{
    AUTO(free_memory) char *path = record_path(host, volume);
    json_auto_t *record = json_load_file(path, 0, NULL);
    struct error err = ERROR_INIT;
    if (record == NULL) {
        return;
    }
    const struct quota quota = find_quota(volume, false);
    const int64_t limit = json_integer_value(json_object_get(record, "limit"));
    if (quota.bytes == json_integer_value(json_object_get(record, "raised")) && limit > 0 &&
        quota.driver->volume_resize(volume, limit, &err) != STATUS_OK) {
        log_warn("volume.margin", "path=%s text=\"the size limit stays raised: %s\"", volume, err.text);
    } else if (unlink(path) < 0) {
        log_warn("volume.margin", "path=%s errno=%d", path, errno);
    }
}

static int raise_limit(const struct host *host, const char *volume, struct quota quota, int64_t raised,
                       struct error *err)
{
    AUTO(free_memory) char *directory = xasprintf("%s/" RECORDS, host->state_dir);
    AUTO(free_memory) char *path = record_path(host, volume);
    json_auto_t *record =
        json_pack("{s:I, s:I, s:s}", "limit", (json_int_t)quota.bytes, "raised", (json_int_t)raised, "volume", volume);
    AUTO(free_memory) char *text = json_dumps(record, JSON_COMPACT);
    if (text == NULL || access(path, F_OK) == 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The present limit cannot be recorded");
    }
    if (dir_make(directory, 0700, err) != STATUS_OK ||
        file_write_atomic(path, text, strlen(text), 0600, err) != STATUS_OK) {
        return (int)err->code;
    }
    return quota.driver->volume_resize(volume, raised, err);
}

/* A multiple of 1 MiB, which every driver reports as it was set. */
static int64_t raised_limit(struct quota quota, const char *volume, enum margin_use use, int64_t bytes)
{
    const int64_t used = quota.driver->volume_used(volume), unit = 1 << 20;
    int64_t excess = used > quota.bytes ? used - quota.bytes : 0;
    if (use == MARGIN_IN_USE && excess > EXCESS_BYTES_MAX) {
        excess = EXCESS_BYTES_MAX;
    }
    return (quota.bytes + excess + bytes + (use == MARGIN_IN_USE ? IN_USE_BYTES : STOPPED_BYTES)) / unit * unit;
}

void limit_margin__exclude(struct limit_margin *margin, const char *volume)
{
    /* Callers may hold the lock of the volume's own path. */
    *margin = (struct limit_margin){.volume = volume, .lock_name = xasprintf("%s/limit", volume)};
    path_lock__take(&margin->lock, margin->lock_name);
}

void limit_margin__begin(struct limit_margin *margin, const struct host *host, const char *volume, enum margin_use use,
                         int64_t bytes)
{
    struct error err = ERROR_INIT;
    limit_margin__exclude(margin, volume);
    restore_limit(host, volume);
    const struct quota quota = find_quota(volume, true);
    if (quota.bytes <= 0 || quota.bytes > INT64_MAX / 2) {
        limit_margin__end(margin);
        return;
    }
    margin->host = host;
    if (raise_limit(host, volume, quota, raised_limit(quota, volume, use, bytes), &err) != STATUS_OK) {
        log_warn("volume.margin", "path=%s text=\"%s\"", volume, err.text);
    }
    crash_point("volume:margin");
}

void limit_margin__end(struct limit_margin *margin)
{
    if (margin->host != NULL) {
        restore_limit(margin->host, margin->volume);
    }
    if (margin->lock_name != NULL) {
        path_lock__release(&margin->lock);
    }
    free(margin->lock_name);
    *margin = (struct limit_margin){0};
}

static bool is_in_pool(const char *volume, const char *pool)
{
    AUTO(free_memory) char *parent = xasprintf("%.*s/..", (int)(strrchr(volume, '/') - volume), volume);
    AUTO(free_memory) char *own = realpath(parent, NULL);
    AUTO(free_memory) char *given = realpath(pool, NULL);
    return own != NULL && str_eq(own, given);
}

/* The volumes of a concurrent pool are not mounted yet. Their next margin restores the limit. */
void limit_margin__recover(const struct host *host, const char *pool)
{
    AUTO(free_memory) char *directory = xasprintf("%s/" RECORDS, host->state_dir);
    DIR *records = driver__is_concurrent_pool(pool) ? NULL : opendir(directory);
    if (records == NULL) {
        return;
    }
    for (const struct dirent *entry; (entry = readdir(records)) != NULL;) {
        AUTO(free_memory) char *path = xasprintf("%s/%s", directory, entry->d_name);
        json_auto_t *record = json_load_file(path, 0, NULL);
        const char *volume = json_string_value(json_object_get(record, "volume"));
        if (volume != NULL && volume[0] == '/' && is_in_pool(volume, pool)) {
            AUTO(limit_margin__end) struct limit_margin lock = {0};
            limit_margin__exclude(&lock, volume);
            restore_limit(host, volume);
        }
    }
    closedir(records);
}
