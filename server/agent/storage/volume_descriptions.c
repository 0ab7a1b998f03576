/* See volume_descriptions.h. */
#include "volume_descriptions.h"

#include "server/model/volume_kinds.h"
#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

enum { LISTED_MAX = 1000000, DESCRIPTION_BYTES_MAX = 16 << 20 };
#define DESCRIPTION "backup.yaml"

int volume__read_description(const struct opened_volume *volume, struct buf *text, struct error *err)
{
    char *path = xasprintf("%s/" DESCRIPTION, volume->path);
    int status = file_read(path, DESCRIPTION_BYTES_MAX, text, err);
    free(path);
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

int volume__write_description(const struct opened_volume *volume, const char *text, struct error *err)
{
    char *path = xasprintf("%s/" DESCRIPTION, volume->path);
    int status = file_write_atomic(path, text, strlen(text), 0400, err);
    free(path);
    return status;
}

static int update_description(struct host *host, const Covey__Internal__V1__VolumeDescription *one, struct error *err)
{
    struct opened_volume volume;
    struct buf text = {0};
    int status = volume__open_local(host, one->volume, &volume, err);
    if (!status && (volume__read_description(&volume, &text, ERROR_IGNORED) || !str_eq(text.data, one->text)))
        status = volume__write_description(&volume, one->text, err);
    buf_free(&text);
    volume__close(&volume);
    return status;
}

int volumes__describe(struct host *host, const Covey__Internal__V1__VolumeDescriptions *list, struct error *err)
{
    for (size_t i = 0; i < list->n_volumes; i++) {
        struct error why = ERROR_INIT;
        if (update_description(host, list->volumes[i], &why) &&
            why.code != STATUS_NOT_FOUND) /* for example, the volume is full */
            log_info("volume.describe", "volume=%s text=\"%s\"", list->volumes[i]->volume->id, why.text);
    }
    return STATUS_OK;
}

/* A shared pool keeps the description inside the volume's file system. Without a mount it would appear to be missing,
 * and the leader deletes some volumes for that. */
static int open_described(struct host *host, const VolumeSpec *spec, struct opened_volume *out, struct error *err)
{
    const int status = volume__open_existing(host, spec, VOLUME_DIRECTORY, out, err);
    if (status != STATUS_OK || !out->pool.driver->shared) {
        return status;
    }
    return volumes__find(&out->pool, out->path, VOLUME_FILES, err);
}

int volumes__description(struct host *host, const VolumeSpec *spec, struct arena *arena,
                         Covey__Internal__V1__VolumeDescription *out, struct error *err)
{
    struct opened_volume volume;
    struct buf found = {0};
    const bool read = open_described(host, spec, &volume, err) == STATUS_OK &&
                      volume__read_description(&volume, &found, err) == STATUS_OK;
    if (read) {
        struct stat st;
        const char *path = arena_printf(arena, "%s/" DESCRIPTION, volume.path);
        out->text = arena_strdup(arena, found.data != NULL ? found.data : "");
        out->written_at = stat(path, &st) < 0 ? 0 : (int64_t)st.st_mtim.tv_sec * 1000000000 + st.st_mtim.tv_nsec;
    }
    buf_free(&found);
    volume__close(&volume);
    return read ? STATUS_OK : (int)err->code;
}

int volumes__list(struct host *host, const PoolSpec *spec, struct arena *arena,
                  Covey__Internal__V1__ListVolumesResponse *out, struct error *err)
{
    struct pool pool;
    int status = pool__open(host, spec, &pool, err);
    for (int kind = 0; kind <= VOLUME_IMAGE && !status; kind++) {
        char *folder = xasprintf("%s/%s", pool.folder, volumes__folder((size_t)kind));
        DIR *dir = opendir(folder);
        if (!dir && errno != ENOENT)
            status = error_errno(err, errno, "Failed to list %s", folder);
        for (struct dirent *entry; dir && !status && (entry = readdir(dir));) {
            if (entry->d_name[0] == '.' || entry->d_type == DT_LNK)
                continue;
            if (out->n_volumes == LISTED_MAX)
                status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "More than %d volumes", LISTED_MAX);
            VolumeSpec *one = arena_alloc(arena, sizeof(*one));
            covey__internal__v1__volume_spec__init(one);
            one->kind = (Covey__Internal__V1__VolumeKind)kind;
            one->id = arena_strdup(arena, entry->d_name);
            out->volumes = arena_grow(arena, out->volumes, out->n_volumes, sizeof(void *));
            out->volumes[out->n_volumes++] = one;
        }
        if (dir)
            closedir(dir);
        free(folder);
    }
    pool__close(&pool);
    return status;
}
