/* See replica_changes.h. Whatever cannot be read counts as changed, and the update then reports the cause. */
#include "replica_changes.h"

#include "server/agent/registry/registry.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/fingerprint.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volume_scan.h"
#include "server/model/storage/volume_disks.h"
#include "server/model/unchanged.h"
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

typedef Covey__Internal__V1__SnapshotVolumeRequest Source;
typedef Covey__Internal__V1__SourceState SourceState;

struct detection {
    struct host *host;
    struct arena *arena;
    int64_t began_ns;
    bool only_times;
    const char **flushed; /* directories; the instances of a pool share one commit */
    size_t flushed_count;
};

static bool flush_once(struct detection *in, const char *directory)
{
    for (size_t i = 0; i < in->flushed_count; i++) {
        if (str_eq(in->flushed[i], directory)) {
            return true;
        }
    }
    const int fd = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return false;
    }
    const bool flushed = syncfs(fd) == 0;
    close(fd);
    if (flushed) {
        in->flushed = arena_grow(in->arena, in->flushed, in->flushed_count, sizeof *in->flushed);
        in->flushed[in->flushed_count++] = arena_strdup(in->arena, directory);
    }
    return flushed;
}

static bool has_own_file_system(const struct opened_volume *volume)
{
    return volume->pool.driver->volume_mount != NULL;
}

static bool flush_volume(struct detection *in, const struct opened_volume *volume)
{
    return flush_once(in, volume->pool.folder) &&
           (!has_own_file_system(volume) || flush_once(in, arena_printf(in->arena, "%s/rootfs", volume->path)));
}

/* A volume that has visibly changed needs no flush. */
static bool equals_snapshot(struct detection *in, const struct opened_volume *volume, const VolumeSpec *spec)
{
    const struct storage_driver *driver = volume->pool.driver;
    struct opened_volume snapshot;
    if (spec == NULL) {
        return false;
    }
    const bool equal = volume__open_existing(in->host, spec, VOLUME_DIRECTORY, &snapshot, ERROR_IGNORED) == STATUS_OK &&
                       driver->volume_equals_clone(volume->path, snapshot.path) && flush_volume(in, volume) &&
                       driver->volume_equals_clone(volume->path, snapshot.path);
    volume__close(&snapshot);
    return equal;
}

/* ZFS sets no time for some writes to mapped pages, but nothing maps a disk. */
static void add_times(struct detection *in, const struct opened_volume *volume, struct fingerprint *fingerprint)
{
    if (!has_own_file_system(volume) || !volume_has_disk(volume->spec)) {
        fingerprint__add(fingerprint, volume->path, true);
        return;
    }
    struct stat disk = {0};
    fingerprint->reliable = lstat(arena_printf(in->arena, "%s/" VOLUME_DISK, volume->path), &disk) == 0 &&
                            S_ISREG(disk.st_mode) &&
                            unchanged_is_settled((struct unchanged_baseline){.taken_ns = in->began_ns}, disk.st_ctim) &&
                            EVP_DigestUpdate(fingerprint->digest, &disk.st_ctim, sizeof disk.st_ctim) == 1;
}

static void examine_opened(struct detection *in, const struct opened_volume *volume, const VolumeSpec *snapshot,
                           struct fingerprint *fingerprint, SourceState *out)
{
    if (in->only_times) {
        add_times(in, volume, fingerprint);
        return;
    }
    const bool compares = volume->pool.driver->volume_equals_clone != NULL;
    if (compares && out->equals_snapshots) {
        out->equals_snapshots = equals_snapshot(in, volume, snapshot);
    }
    if (compares && !has_own_file_system(volume)) {
        return; /* the snapshot includes the files beside `rootfs` */
    }
    if (compares || flush_volume(in, volume)) { /* nothing maps the files beside `rootfs` */
        fingerprint__add(fingerprint, volume->path, !compares);
    } else {
        fingerprint->reliable = false;
    }
}

static void examine_source(struct detection *in, const Source *source, SourceState *out)
{
    struct fingerprint fingerprint;
    fingerprint__begin(&fingerprint, in->began_ns);
    for (size_t i = 0; i <= source->n_others && fingerprint.reliable; i++) {
        const Source *part = i == 0 ? source : source->others[i - 1];
        struct opened_volume volume;
        if (volume__open_existing(in->host, part->volume, VOLUME_FILES, &volume, ERROR_IGNORED) == STATUS_OK &&
            !volume.pool.driver->shared) {
            examine_opened(in, &volume, part->snapshot, &fingerprint, out);
        } else {
            fingerprint.reliable = false;
        }
        volume__close(&volume);
    }
    out->fingerprint = arena_alloc(in->arena, FILES_FINGERPRINT_SIZE);
    fingerprint__end(&fingerprint, out->fingerprint);
}

/* The host cannot see what a guest has in its own page cache. */
static bool has_guest_cache(struct host *host, const VolumeSpec *root)
{
    if (root == NULL || !root->machine) {
        return false;
    }
    struct opened_volume volume;
    const bool stopped = volume__locate(host, root, &volume, ERROR_IGNORED) == STATUS_OK &&
                         instances__status(host, &volume.instance, NULL) == INSTANCE_STOPPED;
    volume__close(&volume);
    return !stopped;
}

/* ZFS has no cheap test, so only a verification finds a changed copy there. */
static bool is_untouched(const struct opened_volume *copy)
{
    const struct storage_driver *driver = copy->pool.driver;
    if (driver->volume_was_modified != NULL) {
        return !driver->volume_was_modified(copy->path);
    }
    return driver->volume_equals_clone != NULL || volume_scan__is_unchanged(copy->path);
}

static bool is_intact(struct host *host, const VolumeSpec *spec)
{
    struct opened_volume copy;
    const bool intact = volume__open_existing(host, spec, VOLUME_FILES, &copy, ERROR_IGNORED) == STATUS_OK &&
                        volume__check_files(&copy, ERROR_IGNORED) == STATUS_OK && is_untouched(&copy);
    volume__close(&copy);
    return intact;
}

int replica_changes__detect(struct rpc_call *call, const Covey__Internal__V1__DetectChangesRequest *request,
                            Covey__Internal__V1__DetectChangesResponse **response, struct error *err, void *ud)
{
    struct detection in = {
        .host = ud, .arena = rpc_arena(call), .began_ns = unchanged_now_ns(), .only_times = request->only_times};
    Covey__Internal__V1__DetectChangesResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__internal__v1__detect_changes_response__init(out);
    out->n_sources = request->n_sources;
    out->sources = arena_alloc(in.arena, (out->n_sources + 1) * sizeof(void *));
    for (size_t i = 0; i < out->n_sources; i++) { /* before any flush, which must follow a machine's last write */
        out->sources[i] = arena_alloc(in.arena, sizeof *out->sources[i]);
        covey__internal__v1__source_state__init(out->sources[i]);
        out->sources[i]->equals_snapshots = in.only_times || !has_guest_cache(in.host, request->sources[i]->volume);
    }
    for (size_t i = 0; i < out->n_sources && !rpc_call_cancelled(call); i++) {
        if (out->sources[i]->equals_snapshots) {
            examine_source(&in, request->sources[i], out->sources[i]);
        }
    }
    out->n_intact = request->n_copies;
    out->intact = arena_alloc(in.arena, (out->n_intact + 1) * sizeof *out->intact);
    for (size_t i = 0; i < out->n_intact; i++) {
        out->intact[i] = !rpc_call_cancelled(call) && is_intact(in.host, request->copies[i]);
    }
    *response = out;
    return STATUS_OK;
}
