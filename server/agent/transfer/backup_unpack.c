/* Creates volumes from an uploaded backup. A compressed archive can only be read from its start, so all snapshots are
 * unpacked in one pass: one helper decompresses the file into a pipe, and each snapshot's helper reads its span from
 * there. In a pool that clones, each volume begins as a clone of the one before, and only differences are written, so
 * that they share their data again. Any thread; blocks on the disk. */
#include "backup_files.h"
#include "backups.h"
#include "iso_volume.h"
#include "machine_import.h"
#include "received_owners.h"
#include "server/agent/instance/instance.h"
#include "server/agent/restic/records.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/empty_root.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volume_ids.h"
#include "server/agent/storage/volume_quota.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/worker.h"
#include "server/model/backups/carried.h"
#include "server/model/instances/instance_type.h"
#include <stdlib.h>
#include <unistd.h>

typedef Covey__Internal__V1__UnpackBackupRequest Request;

struct backup_pass {
    struct worker decompressor;
    bool running;
    int64_t position; /* of the next byte in the pipe */
};

/* The files in the archive have the IDs that they last had on the disk of the server that created it. */
json_t *backups__owners(const json_t *index, const struct unpacking *in)
{
    const json_t *config = json_object_get(index, "config"), *was = json_object_get(config, "container"), *one;
    size_t i;
    if (in->machine) {
        return json_array();
    }
    if (in->custom) {
        was = json_object_get(config, "volume");
    }
    json_array_foreach(json_object_get(config, in->custom ? "volume_snapshots" : "snapshots"), i, one)
    {
        if (str_eq(json_string_value(json_object_get(one, "name")), in->snapshot)) {
            was = one;
        }
    }
    const char *text = json_string_value(json_object_get(
        json_object_get(was, "config"), in->custom ? "volatile.idmap.last" : "volatile.last_state.idmap"));
    json_t *owners = json_loads(str_empty(text) ? "[]" : text, 0, NULL);
    return owners != NULL ? owners : json_array();
}

/* ---- the pass ---- */

char *backups__archive_path(const struct unpacking *in, const char *snapshot, const char *suffix)
{
    if (in->carried > 0) {
        return str_empty(snapshot)
                   ? xasprintf(CARRIED_DIRECTORY "%u/volume%s", in->carried, suffix)
                   : xasprintf(CARRIED_DIRECTORY "%u/volume-snapshots/%s%s", in->carried, snapshot, suffix);
    }
    /* A custom volume from the backup of a machine is its root disk. */
    const bool machine =
        in->machine || (in->custom && instance_type_is_machine(json_string_value(json_object_get(in->index, "type"))));
    const char *kind = machine ? "virtual-machine" : in->custom ? "volume" : "container";
    if (str_empty(snapshot)) {
        return xasprintf("backup/%s%s", kind, suffix);
    }
    return in->custom || in->machine ? xasprintf("backup/%s-snapshots/%s%s", kind, snapshot, suffix)
                                     : xasprintf("backup/snapshots/%s%s", snapshot, suffix);
}

struct archive_span {
    int64_t start, end; /* in the uncompressed archive; both are 0 if the layout lacks the volume */
    int64_t disk_bytes;
};

static struct archive_span find_span(const struct unpacking *in, const char *suffix)
{
    char *path = backups__archive_path(in, in->snapshot, suffix);
    const json_t *span = json_object_get(json_object_get(in->index, "layout"), path);
    free(path);
    return (struct archive_span){json_integer_value(json_array_get(span, 0)),
                                 json_integer_value(json_array_get(span, 1)),
                                 json_integer_value(json_array_get(span, 2))};
}

/* That of a machine covers its directory and its disk. */
static struct archive_span span_of(const struct unpacking *in)
{
    struct archive_span span = find_span(in, in->disk || in->machine ? ".img" : "");
    const struct archive_span files = in->machine ? find_span(in, "") : span;
    if (span.end > 0 && files.end > 0) {
        span.start = files.start < span.start ? files.start : span.start;
        span.end = files.end > span.end ? files.end : span.end;
    }
    return span;
}

static int measure_disk(void *ud, int64_t *disk_bytes, struct error *err)
{
    const struct unpacking *in = ud;
    *disk_bytes = in->snapshot != NULL || in->carried > 0
                      ? span_of(in).disk_bytes
                      : json_integer_value(json_object_get(in->index, "disk_bytes"));
    return STATUS_OK;
}

static void end_pass(struct backup_pass *pass)
{
    json_t *answer = NULL;
    if (pass->running) { /* its readers have already reported missing data */
        worker__end(&pass->decompressor, &answer, ERROR_IGNORED);
    }
    json_decref(answer);
    *pass = (struct backup_pass){0};
}

/* Points the helper's `request` at the snapshot's span. The pass starts again if the entries of snapshots are
 * interleaved. */
static int read_from_pass(const struct unpacking *in, json_t *request, struct error *err)
{
    struct backup_pass *pass = in->pass;
    const struct archive_span span = span_of(in);
    if (span.end == 0 && in->snapshot == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup lacks the volume's data");
    }
    if (span.end == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup lacks snapshot \"%.64s\"", in->snapshot);
    }
    if (span.start < pass->position) {
        end_pass(pass);
    }
    if (!pass->running && worker__start(&pass->decompressor, in->host, "backup-stream",
                                        json_pack("{s:s}", "file", in->file), true, err) != STATUS_OK) {
        return (int)err->code;
    }
    pass->running = true;
    json_object_set_new(request, "stream", json_sprintf("/proc/%d/fd/%d", (int)getpid(), pass->decompressor.ours));
    json_object_set_new(request, "skip", json_integer(span.start - pass->position));
    json_object_set_new(request, "length", json_integer(span.end - span.start));
    pass->position = span.end;
    return STATUS_OK;
}

/* ---- one volume ---- */

/* Returns the map that converts the owners in the archive. A damaged map is passed on, and the helper refuses it. */
static json_t *archive_owners(const struct unpacking *in)
{
    json_t *owners = backups__owners(in->index, in);
    struct id_ranges ids = {0};
    if (in->custom && id_ranges_read(owners, &ids, ERROR_IGNORED) == STATUS_OK) {
        received_owners__add_unshifted(&ids);
        json_decref(owners);
        owners = id_ranges_json(&ids);
    }
    id_ranges_free(&ids);
    return owners;
}

/* A snapshot has the default map, and its instance may have another. */
static int shift_clone(struct host *host, const char *folder, const struct id_ranges *ids, struct error *err)
{
    if (idmap__has(host, folder, ids)) {
        return STATUS_OK;
    }
    json_t *request =
        json_pack("{s:s, s:o, s:I}", "volume", folder, "to", id_ranges_json(ids), "size", (json_int_t)host->map.size);
    return host__helper(host, "shift", request, HELPER_SHIFT_MS_MAX, NULL, err);
}

/* Whoever may create a privileged container gains nothing from the metadata that only such a container can set. */
static bool is_trusted(const struct unpacking *in)
{
    return in->spec != NULL ? in->spec->allows_privileged : in->volume != NULL && in->volume->allows_privileged;
}

static int fill_from_restic(const struct unpacking *in, const char *folder, const struct id_ranges *ids,
                            struct error *err)
{
    char *prefix = backups__archive_path(in, in->snapshot, "");
    const struct restic_filling filling = {.id = in->id,
                                           .prefix = prefix,
                                           .volume = in->volume != NULL ? in->volume->id : NULL,
                                           .base = in->base != NULL ? in->base_id : NULL,
                                           .folder = folder,
                                           .ids = ids,
                                           .block = in->disk && !in->machine,
                                           .privileged = is_trusted(in),
                                           .omitted = in->omitted};
    const int status = restic_fill(in->host, &filling, err);
    free(prefix);
    if (status != STATUS_OK) {
        return status;
    }
    return idmap__record(in->host, folder, ids, err);
}

static int unpack_volume(const struct unpacking *in, const char *folder, const struct id_ranges *ids, struct error *err)
{
    if (in->base != NULL && !in->machine && shift_clone(in->host, folder, ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (restic_upload_exists(in->id)) {
        return fill_from_restic(in, folder, ids, err);
    }
    char *prefix = backups__archive_path(in, in->snapshot, in->disk ? ".img" : "");
    const char *inside = in->machine ? MACHINE_INCOMING : in->disk ? VOLUME_DISK : in->custom ? "rootfs" : "";
    json_t *request = json_pack("{s:s, s:s, s:s, s:s, s:o, s:o, s:b, s:b}", "stream", in->file, "prefix", prefix,
                                "folder", inside, "target", folder, "ids", id_ranges_json(ids), "owners",
                                archive_owners(in), "machine", in->machine, "update", in->base != NULL);
    free(prefix);
    if (request == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Path is not UTF-8: %s", folder);
    }
    if (in->pass != NULL && read_from_pass(in, request, err) != STATUS_OK) {
        json_decref(request);
        return (int)err->code;
    }
    json_t *answer = NULL;
    json_object_set_new(request, "privileged", json_boolean(is_trusted(in)));
    if (host__helper(in->host, "restore", request, HELPER_TRANSFER_MS_MAX, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    *in->omitted |= (unsigned)json_integer_value(json_object_get(answer, "omitted"));
    json_decref(answer);
    if (*inside == '\0' && empty_root__complete(folder, ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    return in->machine ? machine_import__finish(in->host, folder, err) : idmap__record(in->host, folder, ids, err);
}

static int check_size(const struct unpacking *in, const char *folder, struct error *err)
{
    return in->machine && in->spec != NULL ? machine_import__check_size(in->spec, folder, err) : STATUS_OK;
}

static bool is_optimized(const struct unpacking *in)
{
    return str_eq(json_string_value(json_object_get(in->index, "optimized")), "true");
}

/* An optimized backup is received into the pool as volumes, and the new volume is a clone of one of them. */
static int find_received(void *ud, const struct pool *pool, char **volume, struct error *err)
{
    const struct unpacking *in = ud;
    if (!is_optimized(in)) {
        return STATUS_OK;
    }
    if (backup_streams__open(pool, in, in->file, in->index, volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return check_size(in, *volume, err);
}

static int fill_root(void *ud, const char *folder, struct error *err)
{
    const struct unpacking *in = ud;
    json_t *told = json_object();
    struct id_ranges ids;
    idmap__new(in->host, in->spec, &ids, told);
    int status = unpack_volume(in, folder, &ids, err);
    json_decref(told);
    id_ranges_free(&ids);
    if (status != STATUS_OK) {
        return status;
    }
    return check_size(in, folder, err);
}

static int fill_volume(void *ud, const char *folder, struct error *err)
{
    const struct unpacking *in = ud;
    struct id_ranges ids = {0};
    volume_ids__new(in->host, in->volume, &ids);
    int status = unpack_volume(in, folder, &ids, err);
    if (status == STATUS_OK && in->disk) {
        int64_t size = disk__size(folder);
        status = size >= 0 ? disk__resize(folder, size, err) /* resets its owner and mode */
                           : error_set(err, STATUS_INVALID_ARGUMENT, "The backup lacks the volume's disk image");
    }
    id_ranges_free(&ids);
    return status;
}

static int offer_base(void *ud, const struct pool *pool, char **volume, struct error *err)
{
    *volume = xstrdup(((const struct unpacking *)ud)->base);
    return STATUS_OK;
}

static int create_target(struct unpacking *in, struct error *err)
{
    const struct volume_content content = {in->base != NULL ? offer_base : find_received,
                                           in->spec != NULL ? fill_root : fill_volume,
                                           in,
                                           .is_volume = true,
                                           .fills_clone = in->base != NULL,
                                           .measure = measure_disk};
    return in->spec != NULL ? instances__make(in->host, in->spec, &content, err)
                            : volumes__receive(in->host, in->volume, &content, err);
}

/* A file system of a fixed size that was made for a smaller disk could not hold this one. */
static bool can_share(struct unpacking *in, const struct opened_volume *base)
{
    const PoolSpec *pool = in->spec != NULL ? in->spec->pool : in->volume != NULL ? in->volume->pool : NULL;
    int64_t disk_bytes = 0;
    if (pool == NULL || !str_eq(pool->name, base->spec->pool->name) || !pool__clones(&base->pool)) {
        return false;
    }
    return !base->pool.driver->sized || !(in->disk || in->machine) ||
           (measure_disk(in, &disk_bytes, ERROR_IGNORED) == STATUS_OK && disk_bytes == disk__size(base->path));
}

/* An update needs more space than a new volume while it runs, and refuses unusual archives. The volume is then unpacked
 * on its own, which also reports a damaged backup. */
static int create_sharing(struct unpacking *in, const VolumeSpec *like, struct error *err)
{
    struct opened_volume base = {0};
    struct error why = ERROR_INIT;
    bool done = false;
    if (like != NULL && !is_optimized(in) &&
        volume__open_existing(in->host, like, VOLUME_FILES, &base, &why) == STATUS_OK && can_share(in, &base)) {
        in->base = base.path;
        in->base_id = like->id;
        done = create_target(in, &why) == STATUS_OK;
        in->base = NULL;
    }
    volume__close(&base);
    if (why.code != STATUS_OK && !done) {
        log_info("backup.unshared", "backup=%s text=\"%s\"", in->id, why.text);
    }
    return done ? STATUS_OK : create_target(in, err);
}

/* ---- requests ---- */

/* The caller frees *file and releases *index, after a failure too. */
static int open_backup(struct host *host, const char *id, char **file, json_t **index, struct error *err)
{
    *file = host_backup_path(host, id, err);
    return *file != NULL ? host_backup_index(host, id, index, err) : (int)err->code;
}

int backups__restore_instance(struct host *host, const char *id, const InstanceSpec *spec, const VolumeSpec *like,
                              unsigned *omitted, struct error *err)
{
    char *file = NULL;
    json_t *index = NULL;
    int status = open_backup(host, id, &file, &index, err);
    if (status == STATUS_OK) {
        struct unpacking in = {.host = host, .id = id, .spec = spec, .file = file, .index = index};
        in.omitted = omitted;
        in.machine = instance_type_is_machine(spec->type);
        status = create_sharing(&in, like, err);
    }
    json_decref(index);
    free(file);
    return status;
}

struct restore_target {
    struct unpacking unpacking;
    int64_t start;
};

static int compare_starts(const void *one, const void *other)
{
    const struct restore_target *a = one, *b = other;
    return (a->start > b->start) - (a->start < b->start);
}

/* Restores the request's own volume and its `others`, in the order of the archive. */
static int restore_volumes(const struct unpacking *backup, const Request *request, struct error *err)
{
    struct backup_pass pass = {0};
    const bool has_layout = json_is_object(json_object_get(backup->index, "layout"));
    const size_t count = request->n_others + 1;
    struct restore_target *targets = xcalloc(count, sizeof *targets);
    for (size_t i = 0; i < count; i++) {
        const Request *one = i == 0 ? request : request->others[i - 1];
        struct unpacking *in = &targets[i].unpacking;
        *in = *backup;
        in->volume = one->target;
        in->disk = one->target != NULL && one->target->block;
        in->machine = one->target != NULL && one->target->machine;
        in->snapshot = str_empty(one->snapshot) ? NULL : one->snapshot;
        in->pass = has_layout && (in->snapshot != NULL || in->carried > 0) ? &pass : NULL;
        targets[i].start = span_of(in).start;
    }
    qsort(targets, count, sizeof *targets, compare_starts);
    int status = STATUS_OK;
    int64_t bytes = 0;
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = create_sharing(&targets[i].unpacking, i > 0 ? targets[i - 1].unpacking.volume : request->like, err);
        if (status == STATUS_OK) {
            status = volume_quota__add_snapshot(backup->host, targets[i].unpacking.volume, &bytes, err);
        }
    }
    end_pass(&pass);
    free(targets);
    return status;
}

static int restore_carried(struct unpacking backup, const Request *request, struct error *err)
{
    const json_t *entry = json_array_get(json_object_get(backup.index, CARRIED_KEY), request->carried - 1);
    json_auto_t *index = json_pack("{s:O, s:O}", "config", json_object_get(entry, "config"), "layout",
                                   json_object_get(backup.index, "layout"));
    if (index == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup's index.yaml lacks the volume");
    }
    backup.index = index;
    backup.carried = request->carried;
    return restore_volumes(&backup, request, err);
}

int backups__restore_volume(struct host *host, const Request *request, unsigned *omitted, struct error *err)
{
    if (request->raw) {
        return iso_volume__create(host, request->id, request->target, err);
    }
    char *file = NULL;
    json_t *index = NULL;
    int status = open_backup(host, request->id, &file, &index, err);
    if (status == STATUS_OK) {
        struct unpacking backup = {
            .host = host, .id = request->id, .custom = request->custom, .file = file, .index = index};
        backup.omitted = omitted;
        status = request->carried > 0 ? restore_carried(backup, request, err) : restore_volumes(&backup, request, err);
    }
    json_decref(index);
    free(file);
    return status;
}
