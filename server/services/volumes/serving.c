/* Custom volumes that hold a member's own image files or backups (the server keys storage.images_volume and
 * storage.backups_volume). The member moves the files (server/services/config/own_volumes.c). This file marks the
 * volume with a configuration key, so that every transaction that changes volumes sees the use. */
#include "serving.h"
#include "admission.h"
#include "handlers.h"

#include "covey/internal/v1/control.pb-c.h"
#include "server/core/base/project.h"
#include "server/services/pools/pools.h"
#include <string.h>

typedef Covey__Internal__V1__UseVolumesRequest Request;
typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

enum { USES = 2 };
static const char *const keys[USES] = {VOLUME_SERVES "images", VOLUME_SERVES "backups"};

struct volume_uses {
    const Request *request;
    struct arena *arena;
    VolumeSpec *specs[USES];
};

int volume_serves(struct sql *sql, int64_t id, bool *serves, struct error *err)
{
    int64_t count = 0;
    int status = sql_get_int(sql, &count, err,
                             "SELECT count(*) FROM storage_volumes_config WHERE storage_volume_id = ?1 AND key LIKE"
                             " '" VOLUME_SERVES "%'",
                             "i", id);
    *serves = count > 0;
    return status;
}

int volume_check_copy(struct sql *sql, const struct volume *volume, struct error *err)
{
    bool serves = false;
    int status = volume_serves(sql, volume->id, &serves, err);
    if (status != STATUS_OK || !serves) {
        return status;
    }
    return error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "Storage volume \"%s\" is used by LXD itself",
                         volume->name);
}

/* The volume must have no snapshots and no other users. */
static int check_free(struct sql *sql, const struct volume *volume, struct arena *arena, struct error *err)
{
    struct volume_user *users = NULL;
    struct volume_snapshot *snapshots = NULL;
    size_t user_count = 0, snapshot_count = 0;
    const struct volume_snapshot_filter filter = {.volume = volume->id};
    if (volume->block) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Storage volume \"%s\" in \"default\" project is not filesystem content type", volume->name);
    }
    if (volume_snapshots_load(sql, &filter, arena, &snapshots, &snapshot_count, err) != STATUS_OK ||
        volume_users(sql, volume, arena, &users, &user_count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (snapshot_count > 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Storage volumes for use by LXD itself cannot have snapshots");
    }
    if (user_count > 0 && !users->server) {
        return error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "Storage volume \"%s\" is used by %s",
                             volume->name, users->url);
    }
    AUTO(job_end) struct job *job = job_try(JOB_VOLUME_VISIT, volume->id);
    return job == NULL ? error_set(err, STATUS_FAILED_PRECONDITION,
                                   "The content of storage volume \"%s\" is being replaced", volume->name)
                       : STATUS_OK;
}

/* NULL on error. */
static struct volume *find_by_path(struct sql *sql, const struct volume_uses *in, const char *path, struct error *err)
{
    struct volume *volume = NULL;
    struct phased_row pool = {0};
    const char *slash = strchr(path, '/');
    if (slash == NULL || slash == path || slash[1] == '\0' || strchr(slash + 1, '/') != NULL) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Invalid syntax for volume, must be <pool>/<volume>");
        return NULL;
    }
    const char *name = arena_printf(in->arena, "%.*s", (int)(slash - path), path);
    if (phased_load(sql, &pool_kind, name, &pool, in->arena, err) != STATUS_OK) {
        return NULL;
    }
    if (pool_driver_remote(pool.type)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Remote storage pool \"%s\" cannot be used", name);
        return NULL;
    }
    const struct volume_filter filter = {
        .pool = name, .project = default_project, .name = slash + 1, .member = in->request->member};
    return volume_find(sql, &filter, in->arena, &volume, err) == STATUS_OK ? volume : NULL;
}

/* Assigns one of the two uses to the volume at `path`, or to none if that is "". */
static int assign_use(struct sql *sql, struct volume_uses *in, size_t use, const char *path, struct error *err)
{
    struct volume *volume = str_empty(path) ? NULL : find_by_path(sql, in, path, err);
    int64_t marked = 0;
    if (!str_empty(path) &&
        (volume == NULL ||
         sql_get_int(sql, &marked, err,
                     "SELECT count(*) FROM storage_volumes_config WHERE storage_volume_id = ?1 AND key = ?2", "is",
                     volume->id, keys[use]) != STATUS_OK ||
         (marked == 0 && (check_free(sql, volume, in->arena, err) != STATUS_OK)) ||
         volume_spec(sql, volume, in->arena, &in->specs[use], err) != STATUS_OK)) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    if (!in->request->more) {
        status = sql_exec(sql, err,
                          "DELETE FROM storage_volumes_config WHERE key = ?1 AND storage_volume_id <> ?2 AND"
                          " storage_volume_id IN (SELECT id FROM storage_volumes WHERE node_id = ?3)",
                          "sii", keys[use], volume != NULL ? volume->id : 0, (int64_t)in->request->member);
    }
    if (status != STATUS_OK || volume == NULL || marked != 0) {
        return status;
    }
    return sql_exec(sql, err,
                    "INSERT INTO storage_volumes_config (storage_volume_id, key, value) VALUES (?1, ?2, 'true')", "is",
                    volume->id, keys[use]);
}

/* The member fetches its images again from other members. An image that no other member has is deleted, and comes again
 * from its source. */
static int forget_images(struct sql *sql, const Request *request, struct error *err)
{
    if (!request->images_lost) {
        return STATUS_OK;
    }
    if (sql_exec(sql, err, "DELETE FROM images_nodes WHERE node_id = ?1", "i", (int64_t)request->member) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "DELETE FROM images WHERE id NOT IN (SELECT image_id FROM images_nodes)", "");
}

static int write_uses(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct volume_uses *in = ud;
    if (forget_images(sql, in->request, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (assign_use(sql, in, 0, in->request->images, err) != STATUS_OK) {
        return error_prefix(err, "Failed validation of \"storage.images_volume\"");
    }
    return assign_use(sql, in, 1, in->request->backups, err) == STATUS_OK
               ? STATUS_OK
               : error_prefix(err, "Failed validation of \"storage.backups_volume\"");
}

/* Reads the result, if an earlier try of the request has written it. */
static int read_uses(struct sql *sql, void *ud, struct error *err)
{
    struct volume_uses *in = ud;
    const char *const paths[USES] = {in->request->images, in->request->backups};
    int status = STATUS_OK;
    for (size_t i = 0; i < USES && status == STATUS_OK; i++) {
        const struct volume *volume = str_empty(paths[i]) ? NULL : find_by_path(sql, in, paths[i], err);
        if (!str_empty(paths[i])) {
            status = volume != NULL ? volume_spec(sql, volume, in->arena, &in->specs[i], err) : (int)err->code;
        }
    }
    return status;
}

int use_volumes(struct rpc_call *call, const Covey__Internal__V1__UseVolumesRequest *request,
                Covey__Internal__V1__UseVolumesResponse **response, struct error *err, void *ud)
{
    struct volume_uses in = {.request = request, .arena = rpc_arena(call)};
    bool again = false;
    Covey__Internal__V1__UseVolumesResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__internal__v1__use_volumes_response__init(out);
    *response = out;
    int status = daemon_write_call(call, "use", write_uses, &in, NULL, &again, err);
    if (status == STATUS_OK && again) {
        status = daemon_read(the_daemon, DB_LINEARIZABLE, read_uses, &in, NULL, err);
    }
    out->images = in.specs[0];
    out->backups = in.specs[1];
    return status;
}
