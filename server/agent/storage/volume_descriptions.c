/* See volume_descriptions.h. */
#include "volume_descriptions.h"

#include "bases.h"
#include "limit_margin.h"
#include "proto/core/cleanup.h"
#include "server/agent/system/worker.h"
#include "server/model/storage/volume_kinds.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { LISTED_MAX = 1000000 };
#define DESCRIPTION "backup.yaml"
#define PARTS DESCRIPTION ".parts" /* a large description while it arrives */

int volume__read_description(const struct opened_volume *volume, struct buf *text, struct error *err)
{
    char *path = xasprintf("%s/" DESCRIPTION, volume->path);
    int status = file_read(path, VOLUME_DESCRIPTION_BYTES_MAX, text, err);
    free(path);
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

/* The volume is usually in use, so it gets a margin only if it needs one. */
int volume__write_description(const struct opened_volume *volume, const char *text, struct error *err)
{
    AUTO(free_memory) char *path = xasprintf("%s/" DESCRIPTION, volume->path);
    AUTO(limit_margin__end) struct limit_margin margin = {0};
    if (file_write_atomic(path, text, strlen(text), 0400, ERROR_IGNORED) == STATUS_OK) {
        return STATUS_OK;
    }
    limit_margin__begin(&margin, volume->pool.host, volume->path, MARGIN_IN_USE, (int64_t)strlen(text));
    return file_write_atomic(path, text, strlen(text), 0400, err);
}

/* Returns whether the directory of the volume is here and has this description. */
static bool has_description(struct host *host, const VolumeSpec *spec, const char *text)
{
    struct opened_volume volume;
    struct buf stored = {0};
    const bool same = volume__open_local(host, spec, &volume, ERROR_IGNORED) == STATUS_OK &&
                      volume__read_description(&volume, &stored, ERROR_IGNORED) == STATUS_OK &&
                      str_eq(stored.data, text);
    buf_free(&stored);
    volume__close(&volume);
    return same;
}

/* In a shared pool, a custom volume is attached again for its description. A root is not, because its instance may be
 * moving to another member. */
static int open_for_description(struct host *host, const VolumeSpec *spec, struct opened_volume *out, struct error *err)
{
    return spec != NULL && volume__is_root(spec) ? volume__open_local(host, spec, out, err)
                                                 : volume__open_existing(host, spec, VOLUME_DIRECTORY, out, err);
}

static int update_description(struct host *host, const Covey__Internal__V1__VolumeDescription *one, struct error *err)
{
    if (has_description(host, one->volume, one->text)) {
        return STATUS_OK;
    }
    struct opened_volume volume;
    int status = open_for_description(host, one->volume, &volume, err);
    if (status == STATUS_OK) {
        status = volume__write_description(&volume, one->text, err);
    }
    volume__close(&volume);
    return status;
}

void volumes__describe(struct host *host, const Covey__Internal__V1__VolumeDescriptions *list, struct arena *arena,
                       Covey__Internal__V1__DescribeVolumesResponse *out)
{
    out->n_errors = list->n_volumes;
    out->errors = arena_alloc(arena, (list->n_volumes + 1) * sizeof *out->errors);
    for (size_t i = 0; i < list->n_volumes; i++) {
        struct error why = ERROR_INIT;
        const int status = update_description(host, list->volumes[i], &why);
        out->errors[i] = arena_strdup(arena, status == STATUS_OK || status == STATUS_NOT_FOUND ? "" : why.text);
    }
}

static int store_part(const char *path, const Covey__Internal__V1__DescriptionPart *part, struct error *err)
{
    if (part->offset < 0 || part->offset > (int64_t)VOLUME_DESCRIPTION_BYTES_MAX - (int64_t)part->data.len) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The description is larger than %d MiB",
                         VOLUME_DESCRIPTION_BYTES_MAX >> 20);
    }
    const int file = open(path, O_WRONLY | O_CREAT | O_NOFOLLOW | O_CLOEXEC | (part->offset == 0 ? O_TRUNC : 0), 0600);
    if (file < 0) {
        return error_errno(err, errno, "Failed to create %s", path);
    }
    const bool failed =
        lseek(file, part->offset, SEEK_SET) < 0 || worker__write(file, part->data.data, part->data.len) < 0;
    const int status = failed ? error_errno(err, errno, "Failed to write %s", path) : STATUS_OK;
    close(file);
    return status;
}

/* The digest reveals parts of two descriptions that arrived at the same time. */
static int join_parts(const struct opened_volume *volume, const char *path, const char *sha256, struct error *err)
{
    struct buf text = {0};
    char digest[65];
    int status = file_read(path, VOLUME_DESCRIPTION_BYTES_MAX, &text, err);
    unlink(path); /* frees the space for the description */
    if (status == STATUS_OK) {
        sha256_hex(text.data, text.len, digest);
        status = text.len > 0 && str_eq(digest, sha256)
                     ? volume__write_description(volume, text.data, err)
                     : error_set(err, STATUS_ABORTED, "The description changed while it was being sent");
    }
    buf_free(&text);
    return status;
}

static int add_part(const struct opened_volume *volume, const Covey__Internal__V1__DescriptionPart *part,
                    struct error *err)
{
    char *path = xasprintf("%s/" PARTS, volume->path);
    int status = store_part(path, part, err);
    if (status != STATUS_OK && err->cause == CAUSE_NO_SPACE) {
        AUTO(limit_margin__end) struct limit_margin margin = {0};
        limit_margin__begin(&margin, volume->pool.host, volume->path, MARGIN_IN_USE, (int64_t)part->data.len);
        *err = (struct error)ERROR_INIT;
        status = store_part(path, part, err);
    }
    if (status != STATUS_OK) {
        unlink(path);
    } else if (!str_empty(part->sha256)) {
        status = join_parts(volume, path, part->sha256, err);
    }
    free(path);
    return status;
}

int volumes__describe_part(struct host *host, const Covey__Internal__V1__DescriptionPart *part, struct error *err)
{
    struct opened_volume volume;
    int status = open_for_description(host, part->volume, &volume, err);
    if (status == STATUS_OK) {
        status = add_part(&volume, part, err);
    }
    volume__close(&volume);
    return status;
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

static void add_volume(Covey__Internal__V1__ListVolumesResponse *list, Covey__Internal__V1__VolumeKind kind,
                       const char *id, struct arena *arena)
{
    VolumeSpec *one = arena_alloc(arena, sizeof(*one));
    covey__internal__v1__volume_spec__init(one);
    one->kind = kind;
    one->id = arena_strdup(arena, id);
    list->volumes = arena_grow(arena, list->volumes, list->n_volumes, sizeof(void *));
    list->volumes[list->n_volumes++] = one;
}

int volumes__list_unpacked(struct host *host, const PoolSpec *spec, struct arena *arena,
                           Covey__Internal__V1__ListVolumesResponse *out, struct error *err)
{
    struct pool pool;
    json_t *ids = json_array();
    int status = pool__open(host, spec, &pool, err);
    if (status == STATUS_OK && pool.driver->image_list != NULL) {
        status = pool.driver->image_list(&pool, ids, err);
    }
    for (size_t i = 0; i < json_array_size(ids); i++) {
        add_volume(out, (Covey__Internal__V1__VolumeKind)VOLUME_IMAGE, json_string_value(json_array_get(ids, i)),
                   arena);
    }
    json_decref(ids);
    pool__close(&pool);
    return status;
}

static int list_concurrent(const struct pool *pool, int kind, struct arena *arena,
                           Covey__Internal__V1__ListVolumesResponse *out, struct error *err)
{
    json_t *ids = json_array();
    const int status = pool->driver->volume_list(pool, (size_t)kind, ids, err);
    for (size_t i = 0; i < json_array_size(ids); i++) {
        add_volume(out, (Covey__Internal__V1__VolumeKind)kind, json_string_value(json_array_get(ids, i)), arena);
    }
    json_decref(ids);
    return status;
}

int volumes__list(struct host *host, const PoolSpec *spec, struct arena *arena,
                  Covey__Internal__V1__ListVolumesResponse *out, struct error *err)
{
    struct pool pool;
    int status = pool__open(host, spec, &pool, err);
    for (int kind = 0; kind <= VOLUME_IMAGE && !status; kind++) {
        if (pool.driver->concurrent) {
            status = list_concurrent(&pool, kind, arena, out, err);
            continue;
        }
        char *folder = xasprintf("%s/%s", pool.folder, volumes__folder((size_t)kind));
        DIR *dir = opendir(folder);
        if (!dir && errno != ENOENT)
            status = error_errno(err, errno, "Failed to list %s", folder);
        for (struct dirent *entry; dir && !status && (entry = readdir(dir));) {
            if (entry->d_name[0] == '.' || entry->d_type == DT_LNK ||
                (kind == COVEY__INTERNAL__V1__VOLUME_KIND__VOLUME_SNAPSHOT && bases__is_name(entry->d_name)))
                continue;
            if (out->n_volumes == LISTED_MAX)
                status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "More than %d volumes", LISTED_MAX);
            add_volume(out, (Covey__Internal__V1__VolumeKind)kind, entry->d_name, arena);
        }
        if (dir)
            closedir(dir);
        free(folder);
    }
    pool__close(&pool);
    return status;
}
