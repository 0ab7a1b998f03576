/* See attach.h. */
#include "attach.h"

#include "content_change.h"
#include "devices.h"
#include "files.h"
#include "nfs.h"
#include "remote.h"
#include "server/core/base/project.h"
#include "server/services/pools/pools.h"
#include "server/services/pools/remote.h"
#include "server/services/pools/rules.h"
#include "volumes.h"

enum { HAND_OVER_TRIES = 5 }; /* other members may take a volume between its handover and its claim */

struct disk {
    const Covey__Internal__V1__DeviceVolume *device;
    int64_t id;
    struct volume *volume;
    bool is_sole; /* a concurrent volume with which no instance on another member runs, or is starting */
};

struct attaching {
    struct arena *arena;
    const char *project, *uuid; /* of the instance */
    struct device_set devices;
    uint64_t member;
    enum job_wait wait;
    struct disk *disks;
    size_t count;
};

static bool is_concurrent(const struct disk *disk)
{
    return pool_driver_concurrent(disk->device->volume->pool->driver);
}

static bool is_elsewhere(const struct disk *disk, uint64_t member)
{
    return pool_driver_remote(disk->device->volume->pool->driver) && !is_concurrent(disk) &&
           disk->volume->member != member;
}

static int refuse_changed(const struct disk *disk, struct error *err)
{
    return error_because(err, CAUSE_BUSY, STATUS_FAILED_PRECONDITION,
                         "The storage volume of device \"%s\" was changed meanwhile: try again", disk->device->device);
}

/* Only the name has an index. The whole table is searched for a volume that was renamed since `spec` was read. */
static int read_ids(struct sql *sql, void *ud, struct error *err)
{
    const struct attaching *in = ud;
    int64_t project = 0;
    if (project_id(sql, in->project, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (struct disk *disk = in->disks; disk < in->disks + in->count; disk++) {
        const struct device_set one = {.items = devices_find(&in->devices, disk->device->device), .count = 1};
        size_t found = 0;
        if (one.items != NULL &&
            volumes_attached(sql, project, in->member, &one, in->arena, &disk->volume, &found, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (found > 0 && str_eq(disk->volume->volume, disk->device->volume->id)) {
            disk->id = disk->volume->id;
        } else if (sql_get_int(sql, &disk->id, err,
                               "SELECT coalesce(max(id), 0) FROM storage_volumes WHERE volume = ?1", "s",
                               disk->device->volume->id) != STATUS_OK) {
            return (int)err->code;
        }
        if (disk->id == 0) {
            return refuse_changed(disk, err);
        }
    }
    return STATUS_OK;
}

static int find_sole(struct sql *sql, const struct attaching *in, struct disk *disk, struct error *err)
{
    struct volume_user *users = NULL;
    size_t count = 0;
    int64_t active = 0;
    if (volume_users(sql, disk->volume, in->arena, &users, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count && active == 0; i++) {
        if (users[i].member != in->member &&
            sql_get_int(sql, &active, err,
                        "SELECT count(*) FROM instances WHERE id = ?1 AND power NOT IN ('off', 'stopped', 'failed')",
                        "i", users[i].instance) != STATUS_OK) {
            return (int)err->code;
        }
    }
    disk->is_sole = active == 0;
    return STATUS_OK;
}

/* The job before may have made the specification obsolete. */
static int read_volumes(struct sql *sql, void *ud, struct error *err)
{
    const struct attaching *in = ud;
    for (struct disk *disk = in->disks; disk < in->disks + in->count; disk++) {
        const Covey__Internal__V1__VolumeSpec *spec = disk->device->volume;
        if (volume_load(sql, disk->id, in->arena, &disk->volume, err) != STATUS_OK ||
            (is_concurrent(disk) && find_sole(sql, in, disk, err) != STATUS_OK)) {
            return (int)err->code;
        }
        if (!str_eq(spec->id, disk->volume->volume) ||
            (spec->shifted != 0) != volume_flag(&disk->volume->config, VOLUME_SHIFTED) ||
            (spec->unmapped != 0) != volume_is_unmapped(disk->volume)) {
            return refuse_changed(disk, err);
        }
    }
    return STATUS_OK;
}

/* NULL if the member can attach all volumes. */
static const struct disk *find_elsewhere(const struct attaching *in)
{
    for (const struct disk *disk = in->disks; disk < in->disks + in->count; disk++) {
        if (is_elsewhere(disk, in->member)) {
            return disk;
        }
    }
    return NULL;
}

static int bring_volumes(const struct attaching *in, struct error *err)
{
    for (const struct disk *disk = in->disks; disk < in->disks + in->count; disk++) {
        if (is_elsewhere(disk, in->member) && remote_volume_bring(disk->id, in->member, in->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A volume on NFS has no snapshots of its own. Its member copies it, and can pause only the instances there. */
static void attract_volumes(struct attaching *in)
{
    bool any = false;
    for (const struct disk *disk = in->disks; disk < in->disks + in->count; disk++) {
        any = any || str_eq(disk->device->volume->pool->driver, "nfs");
    }
    if (!any || daemon_read(the_daemon, DB_LINEARIZABLE, read_volumes, in, NULL, ERROR_IGNORED) != STATUS_OK) {
        return; /* the claim reports that */
    }
    for (const struct disk *disk = in->disks; disk < in->disks + in->count; disk++) {
        if (str_eq(disk->device->volume->pool->driver, "nfs") && disk->is_sole && disk->volume->member != in->member) {
            remote_volume_try_bring(disk->id, in->member, in->arena);
        }
    }
}

static int claim_volumes(struct attaching *in, const struct job *within, struct job **job, struct error *err)
{
    struct job_request request = {.wait = in->wait, .is_nested = true, .within = within};
    for (size_t i = 0; i < in->count; i++) {
        job_request_add(&request,
                        (struct job_claim){.kind = JOB_VOLUME_ATTACH, .id = in->disks[i].id, .instance = in->uuid},
                        in->arena);
    }
    for (unsigned tries = 0;; tries++) {
        if (job_begin(&request, job, err) != STATUS_OK ||
            daemon_read(the_daemon, DB_LINEARIZABLE, read_volumes, in, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
        const struct disk *absent = find_elsewhere(in);
        if (absent == NULL) {
            return STATUS_OK;
        }
        if (tries == HAND_OVER_TRIES) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "Other members keep taking storage volume \"%s\"",
                             absent->volume->name);
        }
        job_end(job); /* a handover excludes attachments */
        if (bring_volumes(in, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
}

/* The sole user's member may change the owners of the files, so instances on other members wait until it is done. That
 * member can exclude only its own visits. */
static int claim_owners(struct attaching *in, struct job **job, struct error *err)
{
    struct job_request request = {.wait = JOB_WAIT_AUTOMATIC, .is_nested = true};
    for (const struct disk *disk = in->disks; disk < in->disks + in->count; disk++) {
        if (is_concurrent(disk)) {
            const enum job_kind kind = disk->is_sole ? JOB_VOLUME_CHANGE_OWNERS : JOB_VOLUME_KEEP_OWNERS;
            job_request_add(&request, (struct job_claim){kind, disk->id, in->member}, in->arena);
        }
    }
    if (request.count == 0) {
        return STATUS_OK;
    }
    if (job_begin(&request, job, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_volumes, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (const struct disk *disk = in->disks; disk < in->disks + in->count; disk++) {
        /* Most starts change no owner, so visits that do not end are no failure. */
        if (disk->is_sole && job_has(*job, JOB_VOLUME_CHANGE_OWNERS, disk->id) &&
            (disk->volume->member == in->member || volume_files_end_visits(disk->volume, ERROR_IGNORED) == STATUS_OK)) {
            pool_spec_tell(disk->device->volume->pool, POOL_SOLE_USER, "true", in->arena);
        }
    }
    return STATUS_OK;
}

int volumes_attach_begin(const Covey__Internal__V1__InstanceSpec *spec, uint64_t member, const struct job *within,
                         struct arena *arena, struct volume_attachment *out, struct error *err)
{
    /* An automatic start is repeated, and must not keep a stop waiting meanwhile. */
    struct attaching in = {.arena = arena,
                           .project = spec->project,
                           .uuid = spec->uuid,
                           .member = member,
                           .wait = spec->automatic_start ? JOB_WAIT_NONE : JOB_WAIT_USER};
    for (size_t i = 0; i < spec->n_volumes; i++) {
        if (str_empty(spec->volumes[i]->busy)) { /* the host refuses the others */
            in.disks = arena_grow(arena, in.disks, in.count, sizeof *in.disks);
            in.disks[in.count++] = (struct disk){.device = spec->volumes[i]};
        }
    }
    if (in.count == 0) {
        return STATUS_OK;
    }
    devices_from_map(&in.devices, spec->devices, spec->n_devices, arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_ids, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    attract_volumes(&in);
    if (claim_volumes(&in, within, &out->volumes, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < in.count; i++) {
        if (!in.disks[i].volume->remote &&
            content_change_record_attachment(in.disks[i].id, spec->uuid, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return claim_owners(&in, &out->owners, err);
}

void volumes_attach_end(struct volume_attachment *attachment)
{
    job_end(&attachment->owners);
    job_end(&attachment->volumes);
}
