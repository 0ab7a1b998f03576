/* Sends a volume, its snapshots and an instance's own volumes to another server (see migrate.h). Runs on the call's
 * thread. */
#include "migrate_private.h"

#include "backup_pause.h"
#include "custom_transfer.h"
#include "disk_stream.h"
#include "proto/rpc/refusal.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/inner.h"
#include "server/agent/storage/metadata_scan.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/host_context.h"
#include "server/lib/migration/index.h"
#include "server/model/backups/consistency.h"
#include "server/model/storage/omissions.h"
#include "volume_copies.h"
#include "writers.h"
#include <string.h>

typedef Covey__Internal__V1__SendMigrationRequest SendRequest;

struct migration_sender {
    struct host *host;
    struct migration_session *session;
    const SendRequest *request;
    Covey__Internal__V1__SendMigrationResponse *response; /* NULL for a carried volume */
    bool is_paused;                                       /* with all writers, so volumes are read in place */
    json_t *ids;
    json_t *inner; /* the nested volumes, for migration_index_send() */
    const PoolSpec *pool;
    const char *name; /* the snapshot that is being inspected; "" for the volume */
    bool custom, machine;
    int64_t disk_bytes; /* of a machine */
};

static int find_inner(void *ud, const char *path, struct error *err)
{
    const struct migration_sender *in = ud;
    json_t *found = inner__describe(in->host, in->pool, path);
    if (found != NULL) {
        json_object_set_new(in->inner, in->name, found);
    }
    return STATUS_OK;
}

static int inspect_volume(void *ud, const char *path, struct error *err)
{
    struct migration_sender *in = ud;
    struct id_ranges ids;
    if (find_inner(in, path, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->custom || in->machine) {
        in->disk_bytes = disk__size(path);
        return STATUS_OK;
    }
    if (id_ranges_of_volume(path, in->host->map.size, &ids, err) != STATUS_OK) {
        return err->code;
    }
    in->ids = id_ranges_json(&ids);
    id_ranges_free(&ids);
    return STATUS_OK;
}

/* rsync sends no flags, and privileged attributes only between privileged containers. A client deletes the source of a
 * move once the transfer has succeeded. */
static int check_metadata(const struct migration_sender *in, const char *path, struct error *err)
{
    const bool is_privileged_root = !in->custom && json_array_size(in->ids) == 0 && !in->session->offer.unprivileged;
    const unsigned lost = metadata_scan__find(path, OMITTED_FLAGS | (is_privileged_root ? 0 : OMITTED_ATTRIBUTES));
    if (lost == 0) {
        return STATUS_OK;
    }
    struct arena arena;
    arena_init(&arena);
    const char *noun = in->custom ? "storage volume " : "";
    error_set(err, STATUS_FAILED_PRECONDITION,
              "A transfer to another server would lose %s; use \"%sexport\" and \"%simport\" instead",
              omissions_describe(lost, &arena), noun, noun);
    arena_clear(&arena);
    return STATUS_FAILED_PRECONDITION;
}

static int send_folder(void *ud, const char *path, struct error *err)
{
    struct migration_sender *in = ud;
    if (check_metadata(in, path, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct migration_offer *offer = &in->session->offer;
    const struct rsync_lane lane = migrate__lane(in->session);
    if (in->custom) {
        const struct custom_transfer how = {.disk = offer->disk,
                                            .extents = offer->extents,
                                            .options = migrate__rsync_options(in->session),
                                            .own = offer->links};
        return custom__send(in->host, &how, path, &lane, err);
    }
    if (migrate__run_rsync(in->host, in->session, (struct rsync_job){.volume = path, .machine = in->machine}, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return in->machine ? disk_stream__send(path, offer->extents, &lane, err) : STATUS_OK;
}

static bool is_wanted(const struct migration_offer *answer, const char *snapshot)
{
    bool named = !answer->refresh;
    for (size_t i = 0; i < answer->count && !named; i++) {
        named = strcmp(answer->snapshots[i]->name, snapshot) == 0;
    }
    return named;
}

static struct migration_sender sender_of(struct host *host, struct migration_session *session,
                                         const SendRequest *request)
{
    return (struct migration_sender){.host = host,
                                     .session = session,
                                     .request = request,
                                     .inner = json_object(),
                                     .pool = request->volume->pool,
                                     .name = "",
                                     .custom = request->custom,
                                     .machine = request->volume->machine};
}

static void sender_free(struct migration_sender *in)
{
    json_decref(in->ids);
    json_decref(in->inner);
}

static int exchange_offers(struct migration_sender *in, int stream, struct error *err)
{
    const SendRequest *request = in->request;
    if ((request->volume->machine ? volumes__read_live : volumes__read)(in->host, request->volume, inspect_volume, in,
                                                                        err) != STATUS_OK) {
        return err->code;
    }
    for (size_t i = 0; i < request->n_snapshots; i++) {
        in->name = request->snapshots[i]->name;
        if (volumes__read(in->host, request->snapshots[i]->volume, find_inner, in, err) != STATUS_OK) {
            return err->code;
        }
    }
    const bool has_disk = request->volume->block || in->machine;
    struct migration_offer offer = {.ids = in->ids,
                                    .snapshots = request->snapshots,
                                    .count = request->n_snapshots,
                                    .xattrs = true,
                                    .links = true,
                                    .checksums = true,
                                    .index = true,
                                    .disk = in->machine, /* earlier versions expect rsync for a block volume */
                                    .extents = has_disk,
                                    .size = has_disk ? in->disk_bytes : 0,
                                    .identity = request->identity,
                                    .carried_list = request->carried_list};
    if (in->machine) {
        migrate__decline_features(&offer);
    }
    if (migration_offer_send(in->session->streams[stream], &offer, err) != STATUS_OK) {
        return err->code;
    }
    return migrate__receive_offer(in->session, stream, err);
}

static int send_snapshots(struct migration_sender *in, struct error *err)
{
    const SendRequest *request = in->request;
    const struct migration_session *session = in->session;
    if (session->offer.index &&
        migration_index_send(session->streams[MIGRATE_FS], request->settings, request->snapshots, request->n_snapshots,
                             in->inner, err) != STATUS_OK) {
        return err->code;
    }
    for (size_t i = 0; i < request->n_snapshots; i++) {
        if (is_wanted(&session->offer, request->snapshots[i]->name) &&
            volumes__read(in->host, request->snapshots[i]->volume, send_folder, in, err) != STATUS_OK) {
            return err->code;
        }
    }
    return STATUS_OK;
}

/* A container is frozen while it is read. A custom volume is sent from a temporary copy where possible. */
static int send_volume(struct migration_sender *in, struct error *err)
{
    const VolumeSpec *volume = in->request->volume;
    if (in->is_paused) {
        return volumes__read_live(in->host, volume, send_folder, in, err);
    }
    return in->custom ? volumes__still(in->host, volume, send_folder, in, err)
                      : volumes__read_stable(in->host, volume, send_folder, in, err);
}

/* Any other receiver would attach its own volumes of the same names, or none. */
static int take_choice(const struct migration_sender *in, struct arena *arena, struct error *err)
{
    const struct migration_offer *answer = &in->session->offer;
    Covey__Internal__V1__SendMigrationResponse *out = in->response;
    if (in->request->n_carried > 0 && !answer->chooses_carried) {
        error_set(err, STATUS_FAILED_PRECONDITION, "The destination cannot receive the instance's own volumes with it");
        return error_hint_shell(err, "stop the instance and copy its volumes first; then [add --share-volumes, or "
                                     "]detach them and attach the copies afterwards");
    }
    out->carried = arena_alloc(arena, (in->request->n_carried + 1) * sizeof *out->carried);
    for (size_t i = 0; i < answer->wanted_carried_count; i++) {
        const uint32_t position = answer->wanted_carried[i];
        if (position >= in->request->n_carried || (i > 0 && position <= out->carried[i - 1]) ||
            in->request->carried[position]->volume == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The other server wants a volume that was not offered");
        }
        out->carried[out->n_carried++] = position;
    }
    return STATUS_OK;
}

static int send_with_carried(struct migration_sender *root, struct error *err)
{
    int status = send_volume(root, err);
    for (size_t i = 0; i < root->response->n_carried && status == STATUS_OK; i++) {
        struct migration_sender in =
            sender_of(root->host, root->session, root->request->carried[root->response->carried[i]]);
        in.is_paused = root->is_paused;
        const bool is_sent = exchange_offers(&in, MIGRATE_FS, err) == STATUS_OK &&
                             send_snapshots(&in, err) == STATUS_OK && send_volume(&in, err) == STATUS_OK;
        status = is_sent ? STATUS_OK : (int)err->code;
        sender_free(&in);
    }
    return status;
}

static int send_paused(void *ud, struct error *err)
{
    struct migration_sender *root = ud;
    root->is_paused = true;
    return send_with_carried(root, err);
}

/* Without hidden snapshots, only a pause gives the root and the volumes of a running instance one instant. */
static int send_one_instant(struct migration_sender *in, struct error *err)
{
    const size_t count = in->response->n_carried;
    if (count == 0 || !volume__is_root(in->request->volume)) {
        return send_with_carried(in, err);
    }
    struct backup_pause pause = {.host = in->host, .count = count + 1, .use = send_paused, .ud = in};
    pause.volumes = (const VolumeSpec **)arena_alloc(&in->session->arena, pause.count * sizeof(void *));
    for (size_t i = 0; i < pause.count; i++) {
        pause.volumes[i] = (i == 0 ? in->request : in->request->carried[in->response->carried[i - 1]])->volume;
    }
    if (backup_pause_run(&pause, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!pause.was_needed) {
        return send_with_carried(in, err);
    }
    return str_eq(pause.consistency, CONSISTENCY_NONE) ? writers__refuse(err) : STATUS_OK;
}

static int send_all(struct migration_sender *in, struct arena *arena, struct error *err)
{
    struct migration_session *session = in->session;
    if (exchange_offers(in, MIGRATE_CONTROL, err) != STATUS_OK || take_choice(in, arena, err) != STATUS_OK ||
        migration_watch_begin(&session->watch, session->streams[MIGRATE_CONTROL], session->streams[MIGRATE_FS], true,
                              err) != STATUS_OK ||
        send_snapshots(in, err) != STATUS_OK) {
        return err->code;
    }
    return send_one_instant(in, err);
}

int migrate__send(struct host *host, const SendRequest *request, struct arena *arena,
                  Covey__Internal__V1__SendMigrationResponse *out, struct error *err)
{
    if (request->session == NULL || request->volume == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Request has no session or no volume");
    }
    struct migration_session *session =
        request->session->sends ? migrate__claim_session(host, request->session->operation) : NULL;
    if (session == NULL && migrate__open_session(host, request->session, &session, err) != STATUS_OK) {
        return err->code;
    }
    struct migration_sender in = sender_of(host, session, request);
    in.response = out;
    int status = send_all(&in, arena, err);
    if (status != STATUS_OK) {
        migration_outcome_send(in.session->streams[MIGRATE_CONTROL], err, ERROR_IGNORED);
    }
    status = migration_watch_end(&in.session->watch, status, err);
    sender_free(&in);
    migrate__end_session(host, in.session);
    return status;
}
