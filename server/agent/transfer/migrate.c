/* See migrate.h. A session is identified by its operation's UUID, and lasts from its request until it is completed or
 * abandoned. Runs on the calls' threads; the watcher thread expires idle sessions. */
#include "migrate.h"

#include "backup_pause.h"
#include "custom_transfer.h"
#include "disk_stream.h"
#include "machine_import.h"
#include "proto/core/hint.h"
#include "proto/core/secret.h"
#include "received_owners.h"
#include "rsync.h"
#include "server/agent/application/application.h"
#include "server/agent/instance/exec.h"
#include "server/agent/instance/instance.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/disk.h"
#include "server/agent/storage/drivers/raw_images.h"
#include "server/agent/storage/empty_root.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/inner.h"
#include "server/agent/storage/metadata_scan.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volumes.h"
#include "server/lib/migration/index.h"
#include "server/lib/migration/offer.h"
#include "server/lib/migration/watch.h"
#include "server/model/backups/consistency.h"
#include "server/model/instances/instance_type.h"
#include "server/model/storage/omissions.h"
#include "transfers_state.h"
#include "volume_copies.h"
#include "writers.h"
#include <malloc.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

typedef Covey__Internal__V1__MigrationSession Request;
typedef Covey__Internal__V1__MigrationSnapshot Snapshot;
typedef Covey__Internal__V1__SendMigrationRequest SendRequest;

enum { CONTROL, FS, STREAMS, IDLE_MS_MAX = 60000, SESSIONS_MAX = 64 };
static const char *const names[STREAMS] = {"control", "fs"};

struct migration_session {
    struct migration_session *next; /* protected by the transfers lock */
    char *operation, *secrets[STREAMS];
    struct migration_stream *streams[STREAMS];
    bool busy; /* a call is using the session; protected by the transfers lock */
    int64_t left_ms;
    struct migration_watch watch;
    struct arena arena; /* holds the offer */
    struct migration_offer offer;
};

/* ---- the table ---- */

static void session_free(struct migration_session *session)
{
    migration_watch_end(&session->watch, STATUS_ABORTED, ERROR_IGNORED);
    for (int i = 0; i < STREAMS; i++) {
        if (session->streams[i] != NULL) {
            migration_stream_close(session->streams[i]);
            migration_stream_unref(session->streams[i]);
        }
        free(session->secrets[i]);
    }
    json_decref(session->offer.ids);
    arena_clear(&session->arena);
    free(session->operation);
    free(session);
}

static struct migration_session **find_locked(struct host *host, const char *operation)
{
    struct migration_session **at = &host->transfers->migrations;
    while (*at != NULL && strcmp((*at)->operation, operation) != 0) {
        at = &(*at)->next;
    }
    return at;
}

/* Removes the session from the table and frees it. */
static void session_end(struct host *host, struct migration_session *session)
{
    transfers__lock(host);
    *find_locked(host, session->operation) = session->next;
    transfers__unlock(host);
    session_free(session);
    malloc_trim(0); /* return the megabytes that gRPC's buffers occupied */
}

static int session_add(struct host *host, struct migration_session *session, struct error *err)
{
    unsigned count = 0;
    transfers__lock(host);
    for (const struct migration_session *one = host->transfers->migrations; one != NULL; one = one->next) {
        count += one->streams[CONTROL] != NULL; /* entries without streams only mark a cancellation */
    }
    const bool known = *find_locked(host, session->operation) != NULL;
    const bool room = count < SESSIONS_MAX && !host->stopping;
    if (room && !known) {
        session->next = host->transfers->migrations;
        host->transfers->migrations = session;
    }
    transfers__unlock(host);
    if (known) { /* a former leader began it, and the other server's streams cannot be reused */
        return error_set(err, STATUS_ABORTED, "The migration was interrupted: start it again");
    }
    return room ? STATUS_OK
                : error_because(err, CAUSE_OVERLOADED, STATUS_RESOURCE_EXHAUSTED,
                                "More than %d migrations on this member", SESSIONS_MAX);
}

struct migration_stream *migrate__stream(struct host *host, const char *operation, const char *secret)
{
    struct migration_stream *found = NULL;
    transfers__lock(host);
    const struct migration_session *session = *find_locked(host, operation);
    for (int i = 0; session != NULL && i < STREAMS; i++) {
        if (secret_equal(session->secrets[i], secret)) {
            found = migration_stream_ref(session->streams[i]);
        }
    }
    transfers__unlock(host);
    return found;
}

bool migrate__has(struct host *host, const char *operation)
{
    transfers__lock(host);
    const bool known = *find_locked(host, operation) != NULL;
    transfers__unlock(host);
    return known;
}

void migrate__tick(struct host *host, bool all)
{
    for (bool more = true; more;) {
        struct migration_session *left = NULL;
        const int64_t now = time_mono_ms();
        transfers__lock(host);
        for (struct migration_session **at = &host->transfers->migrations; *at != NULL && left == NULL;) {
            if ((*at)->busy && all) { /* its call then ends it */
                migration_stream_close((*at)->streams[CONTROL]);
                migration_stream_close((*at)->streams[FS]);
            }
            if ((*at)->busy || (!all && now - (*at)->left_ms < IDLE_MS_MAX)) {
                at = &(*at)->next;
                continue;
            }
            left = *at;
            *at = left->next;
        }
        transfers__unlock(host);
        more = left != NULL;
        if (left != NULL) {
            session_free(left);
        }
    }
}

/* Marks the operation as cancelled, so that a request that is still on its way is refused. */
static void mark_cancelled(struct host *host, const char *operation)
{
    struct migration_session *mark = xcalloc(1, sizeof *mark);
    arena_init(&mark->arena);
    mark->operation = xstrdup(operation);
    mark->left_ms = time_mono_ms();
    mark->next = host->transfers->migrations;
    host->transfers->migrations = mark;
}

int migrate__cancel(struct host *host, const char *operation, struct error *err)
{
    struct migration_stream *streams[STREAMS] = {NULL};
    transfers__lock(host);
    const struct migration_session *session = *find_locked(host, operation);
    for (int i = 0; session != NULL && i < STREAMS && session->streams[i] != NULL; i++) {
        streams[i] = migration_stream_ref(session->streams[i]);
    }
    if (session == NULL) {
        mark_cancelled(host, operation);
    }
    transfers__unlock(host);
    for (int i = 0; i < STREAMS && streams[i] != NULL; i++) { /* the call that uses the session then ends it */
        migration_stream_close(streams[i]);
        migration_stream_unref(streams[i]);
    }
    return STATUS_OK;
}

/* ---- connecting ---- */

static int connect_all(struct host *host, struct migration_session *session, const Request *request, struct error *err)
{
    const int64_t until = time_mono_ms() + MIGRATION_CONNECT_MS;
    if (str_empty(request->url)) {
        stream__offer(host, request->operation); /* a client can be faster than the leader */
    }
    for (int i = 0; i < STREAMS; i++) {
        int status = str_empty(request->url) ? migration_stream_wait(session->streams[i], until, err)
                                             : migration_dial(session->streams[i], request->url, session->secrets[i],
                                                              request->certificate, err);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

static int session_open(struct host *host, const Request *request, struct migration_session **out, struct error *err)
{
    struct migration_session *session = xcalloc(1, sizeof *session);
    *out = NULL;
    arena_init(&session->arena);
    session->busy = true;
    session->operation = xstrdup(request->operation);
    for (int i = 0; i < STREAMS; i++) {
        session->streams[i] = migration_stream_new();
        for (size_t k = 0; k < request->n_secrets; k++) {
            if (strcmp(request->secrets[k]->key, names[i]) == 0 && !str_empty(request->secrets[k]->value)) {
                session->secrets[i] = xstrdup(request->secrets[k]->value);
            }
        }
    }
    int status = session->secrets[CONTROL] != NULL && session->secrets[FS] != NULL
                     ? session_add(host, session, err)
                     : error_set(err, STATUS_INVALID_ARGUMENT, "Missing secret of a migration's stream");
    if (status != STATUS_OK) {
        session_free(session);
        return status;
    }
    status = connect_all(host, session, request, err);
    if (status != STATUS_OK) {
        session_end(host, session);
        return status;
    }
    *out = session;
    return STATUS_OK;
}

/* Leaves the session for its next call. */
static void session_leave(struct host *host, struct migration_session *session)
{
    transfers__lock(host);
    session->busy = false;
    session->left_ms = time_mono_ms();
    transfers__unlock(host);
}

/* Claims an open, idle session, or returns NULL. */
static struct migration_session *session_claim(struct host *host, const char *operation)
{
    transfers__lock(host);
    struct migration_session *session = *find_locked(host, operation);
    if (session != NULL && (session->busy || session->streams[CONTROL] == NULL)) {
        session = NULL;
    }
    if (session != NULL) {
        session->busy = true;
    }
    transfers__unlock(host);
    return session;
}

/* ---- rsync on the session's second stream ---- */

static int lane_read(void *ud, const uint8_t **data, size_t *len, struct error *err)
{
    return migration_stream_read(ud, data, len, err);
}

static int lane_write(void *ud, const void *data, size_t len, struct error *err)
{
    return migration_stream_write(ud, len > 0 ? data : NULL, len, err);
}

static struct rsync_lane lane_of(const struct migration_session *session)
{
    return (struct rsync_lane){lane_read, lane_write, session->streams[FS]};
}

static struct rsync_options agreed_options(const struct migration_session *session)
{
    const struct migration_offer *offer = &session->offer;
    return (struct rsync_options){.no_xattrs = !offer->xattrs,
                                  .no_delete = offer->no_delete,
                                  .compress = offer->compress,
                                  .checksums = offer->checksums};
}

/* LXD and Incus use none of rsync's features for the files of a machine, whatever their messages say. */
static void decline_features(struct migration_offer *offer)
{
    offer->xattrs = false;
    offer->compress = false;
    offer->no_delete = true;
}

static int run_rsync(struct host *host, const struct migration_session *session, struct rsync_job job,
                     struct error *err)
{
    const struct rsync_lane lane = lane_of(session);
    const bool ignore_times = job.options.ignore_times;
    job.options = agreed_options(session);
    job.options.ignore_times = ignore_times;
    job.own = session->offer.links;
    return rsync__exchange(host, &job, &lane, err);
}

/* Replaces the session's offer. A carried volume uses "fs", because the watch is reading "control" by then. */
static int receive_offer(struct migration_session *session, int stream, struct error *err)
{
    json_decref(session->offer.ids);
    return migration_offer_receive(session->streams[stream], &session->arena, &session->offer, err);
}

/* ---- sending ---- */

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
    const struct rsync_lane lane = lane_of(in->session);
    if (in->custom) {
        const struct custom_transfer how = {.disk = offer->disk,
                                            .extents = offer->extents,
                                            .options = agreed_options(in->session),
                                            .own = offer->links};
        return custom__send(in->host, &how, path, &lane, err);
    }
    if (run_rsync(in->host, in->session, (struct rsync_job){.volume = path, .machine = in->machine}, err) !=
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
        decline_features(&offer);
    }
    if (migration_offer_send(in->session->streams[stream], &offer, err) != STATUS_OK) {
        return err->code;
    }
    return receive_offer(in->session, stream, err);
}

static int send_snapshots(struct migration_sender *in, struct error *err)
{
    const SendRequest *request = in->request;
    const struct migration_session *session = in->session;
    if (session->offer.index && migration_index_send(session->streams[FS], request->settings, request->snapshots,
                                                     request->n_snapshots, in->inner, err) != STATUS_OK) {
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
        return error_hint(err, "stop the instance and copy its volumes first; then add --share-volumes, or detach "
                               "them and attach the copies afterwards");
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
        const bool is_sent = exchange_offers(&in, FS, err) == STATUS_OK && send_snapshots(&in, err) == STATUS_OK &&
                             send_volume(&in, err) == STATUS_OK;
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
    if (exchange_offers(in, CONTROL, err) != STATUS_OK || take_choice(in, arena, err) != STATUS_OK ||
        migration_watch_begin(&session->watch, session->streams[CONTROL], session->streams[FS], true, err) !=
            STATUS_OK ||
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
        request->session->sends ? session_claim(host, request->session->operation) : NULL;
    if (session == NULL && session_open(host, request->session, &session, err) != STATUS_OK) {
        return err->code;
    }
    struct migration_sender in = sender_of(host, session, request);
    in.response = out;
    int status = send_all(&in, arena, err);
    if (status != STATUS_OK) {
        migration_outcome_send(in.session->streams[CONTROL], err, ERROR_IGNORED);
    }
    status = migration_watch_end(&in.session->watch, status, err);
    sender_free(&in);
    session_end(host, in.session);
    return status;
}

/* ---- receiving ---- */

int migrate__open(struct host *host, const Request *request, struct arena *arena,
                  Covey__Internal__V1__MigrationOffer **out, struct error *err)
{
    struct migration_session *session = NULL;
    if (session_open(host, request, &session, err) != STATUS_OK) {
        return err->code;
    }
    if (!request->sends && receive_offer(session, CONTROL, err) != STATUS_OK) {
        session_end(host, session);
        return err->code;
    }
    Covey__Internal__V1__MigrationOffer offer = COVEY__INTERNAL__V1__MIGRATION_OFFER__INIT;
    offer.snapshots = session->offer.snapshots;
    offer.n_snapshots = session->offer.count;
    offer.identity = session->offer.identity != NULL ? session->offer.identity : "";
    offer.carried_list = session->offer.carried_list != NULL ? session->offer.carried_list : "";
    *out = (Covey__Internal__V1__MigrationOffer *)codec_copy(&offer.base, arena);
    session_leave(host, session);
    return STATUS_OK;
}

struct migration_receiver {
    struct host *host;
    struct migration_session *session;
    const Covey__Internal__V1__TakeMigrationRequest *request;
    const char *like; /* the directory of the root that is replaced, or NULL */
    struct id_ranges ids;
    const char *folder; /* the volume that is being created */
    json_t *inner;      /* the nested volumes, from migration_index_receive() */
    struct buf hard_links;
    Covey__Internal__V1__TakenMigration *taken;
};

/* rsync, with which version 0.1 sends a block volume, replaces files. It cannot update a raw image. */
static int clone_folder(void *ud, const struct pool *pool, char **path, struct error *err)
{
    const struct migration_receiver *in = ud;
    if (in->session->offer.disk && raw_image__create_early(pool, in->folder, err) != STATUS_OK) {
        return (int)err->code;
    }
    *path = xstrdup(in->folder);
    return STATUS_OK;
}

static int copy_folder(void *ud, const char *folder, struct error *err)
{
    const struct migration_receiver *in = ud;
    return volumes__copy_files(in->host, in->folder, folder, NULL, false, err);
}

/* Records the ID map of the received files. LXD does not shift a snapshot when its instance gets another map, so the
 * snapshot's configuration may have the right one. The owner of the root directory shows which map applies. */
static int record_ids(struct migration_receiver *in, const char *snapshot, struct error *err)
{
    struct id_ranges own = {0};
    struct stat root = {0};
    char *path = xasprintf("%s/rootfs", in->folder);
    const bool seen = stat(path, &root) == 0;
    const Covey__V1__InstanceSnapshot *was = NULL;
    free(path);
    for (size_t i = 0; snapshot != NULL && i < in->session->offer.count; i++) {
        const Snapshot *one = in->session->offer.snapshots[i];
        was = strcmp(one->name, snapshot) == 0 ? one->was : was;
    }
    for (size_t i = 0; was != NULL && i < was->n_config; i++) {
        if (strcmp(was->config[i]->key, "volatile.last_state.idmap") == 0) {
            json_t *list = json_loads(was->config[i]->value, 0, NULL);
            if (id_ranges_read(list, &own, ERROR_IGNORED) != STATUS_OK) {
                id_ranges_free(&own);
            }
            json_decref(list);
        }
    }
    const bool is_own = was != NULL && seen && id_ranges_outside(&in->ids, false, 0) != (int64_t)root.st_uid &&
                        id_ranges_outside(&own, false, 0) == (int64_t)root.st_uid;
    struct id_ranges *ids = is_own ? &own : &in->ids;
    received_owners__drop_duplicates(ids);
    int status = received_owners__adopt(in->host, in->folder, ids, err);
    id_ranges_free(&own);
    return status;
}

/* Returns the sender's ID map for a snapshot of a custom volume, or NULL if it sent none. */
static const char *volume_snapshot_ids(const struct migration_receiver *in, const char *snapshot)
{
    for (size_t i = 0; snapshot != NULL && i < in->taken->n_snapshots; i++) {
        const Snapshot *one = in->taken->snapshots[i];
        for (size_t k = 0; str_eq(one->name, snapshot) && k < one->settings->n_config; k++) {
            if (str_eq(one->settings->config[k]->key, "volatile.idmap.last")) {
                return one->settings->config[k]->value;
            }
        }
    }
    return NULL;
}

static bool receives_machine(const struct migration_receiver *in)
{
    return in->request->volume == NULL && instance_type_is_machine(in->request->spec->type);
}

static int receive_machine(const struct migration_receiver *in, struct error *err)
{
    const struct rsync_lane lane = lane_of(in->session);
    char *incoming = xasprintf("%s/" MACHINE_INCOMING, in->folder);
    const bool received =
        machine_import__begin(in->folder, err) == STATUS_OK &&
        run_rsync(in->host, in->session, (struct rsync_job){.volume = incoming, .receives = true}, err) == STATUS_OK &&
        disk_stream__receive(in->folder, in->session->offer.extents, 0, &lane, err) == STATUS_OK;
    free(incoming);
    return received ? machine_import__finish(in->host, in->folder, err) : (int)err->code;
}

static int measure_offer(void *ud, int64_t *disk_bytes, struct error *err)
{
    *disk_bytes = ((const struct migration_receiver *)ud)->session->offer.size;
    return STATUS_OK;
}

/* Whether rsync updates the files of a former copy or of a snapshot. */
static bool has_earlier_files(const struct migration_receiver *in)
{
    return !receives_machine(in) && (in->request->like != NULL || in->request->n_snapshots > 0);
}

static int receive_one(struct migration_receiver *in, const char *former, const char *snapshot, struct error *err)
{
    if (receives_machine(in)) {
        return receive_machine(in, err);
    }
    const json_t *inner = json_object_get(in->inner, snapshot != NULL ? snapshot : "");
    const struct hard_links listed = {&in->hard_links, snapshot != NULL ? snapshot : ""};
    const struct hard_links *links = in->request->hard_links.len > 0 ? &listed : NULL;
    struct rsync_options options = agreed_options(in->session);
    /* Rebuilt files share no data, so each snapshot would take the space of a whole volume. */
    options.ignore_times = !options.checksums && snapshot == NULL && has_earlier_files(in);
    if (in->request->volume != NULL) {
        const struct rsync_lane lane = lane_of(in->session);
        const struct custom_transfer how = {.disk = in->session->offer.disk,
                                            .extents = in->session->offer.extents,
                                            .options = options,
                                            .own = in->session->offer.links,
                                            .volume = in->request->volume,
                                            .ids = in->request->ids,
                                            .snapshot_ids = volume_snapshot_ids(in, snapshot),
                                            .inner = inner,
                                            .links = links};
        return custom__receive(in->host, &how, in->folder, former, &lane, err);
    }
    const struct rsync_job job = {.volume = in->folder,
                                  .receives = true,
                                  .devices = config__bool(in->request->spec, "security.privileged"),
                                  .options = options,
                                  .former = former,
                                  .links = links};
    inner__prepare(in->host, in->request->spec->pool, in->folder, inner);
    if (run_rsync(in->host, in->session, job, err) != STATUS_OK ||
        inner__finish(in->host, in->request->spec->pool, in->folder, inner, err) != STATUS_OK ||
        empty_root__complete(in->folder, &in->ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    return record_ids(in, snapshot, err);
}

/* Receives each snapshot into the directory and stores a copy of it, then receives the current state. */
static int receive_volumes(void *ud, const char *folder, struct error *err)
{
    struct migration_receiver *in = ud;
    const struct volume_content copy = {clone_folder, copy_folder, in, .is_volume = true, .measure = measure_offer};
    in->folder = folder;
    for (size_t i = 0; i < in->request->n_snapshots; i++) {
        if (receive_one(in, in->like, in->request->snapshots[i]->name, err) != STATUS_OK ||
            volumes__receive(in->host, in->request->snapshots[i]->volume, &copy, err) != STATUS_OK) {
            return err->code;
        }
    }
    if (receive_one(in, in->like, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* After a refresh, the client stores the original's size. */
    const bool is_new_machine = receives_machine(in) && in->like == NULL;
    if (is_new_machine && !in->session->offer.extents && machine_import__check_raw(folder, err) != STATUS_OK) {
        return (int)err->code; /* only another covey sends extents */
    }
    return is_new_machine ? machine_import__check_size(in->request->spec, folder, err) : STATUS_OK;
}

static int clone_like(void *ud, const struct pool *pool, char **path, struct error *err)
{
    const struct migration_receiver *in = ud;
    *path = in->like != NULL && (in->session->offer.disk || !raw_image__exists(in->like)) ? xstrdup(in->like) : NULL;
    return STATUS_OK;
}

static int create_target(struct migration_receiver *in, struct error *err)
{
    const struct volume_content content = {clone_like,        receive_volumes,     in,
                                           .is_volume = true, .fills_clone = true, .measure = measure_offer};
    if (in->request->volume != NULL) {
        return volumes__receive(in->host, in->request->volume, &content, err);
    }
    return in->like != NULL ? instances__make_beside(in->host, in->request->spec, &content, err)
                            : instances__make(in->host, in->request->spec, &content, err);
}

static int create_from_former(void *ud, const char *path, struct error *err)
{
    struct migration_receiver *in = ud;
    in->like = path;
    return create_target(in, err);
}

/* Refuses a request for another type of instance than the sender offers, because that copy would lack the data. LXD
 * may offer a machine in its driver's format, so an offer without a disk proves a container only if covey sent it. */
static int check_offered_type(const struct migration_receiver *in, struct error *err)
{
    const struct migration_offer *offer = &in->session->offer;
    if (in->request->volume != NULL || offer->disk == receives_machine(in) || (!offer->disk && !offer->links)) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "type: the source is a %s, and a copy must have the same type",
                     offer->disk ? "virtual machine" : "container");
}

/* Tells the other server which snapshots are wanted, then receives them. */
static int negotiate_and_receive(struct migration_receiver *in, struct error *err)
{
    const Covey__Internal__V1__TakeMigrationRequest *request = in->request;
    struct migration_stream *control = in->session->streams[CONTROL], *fs = in->session->streams[FS];
    if ((request->is_carried && receive_offer(in->session, FS, err) != STATUS_OK) ||
        check_offered_type(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Compression is slower than most networks: it is declined unless the sender does not negotiate. */
    in->session->offer.compress = in->session->offer.compress && in->session->offer.fixed;
    if (receives_machine(in)) {
        decline_features(&in->session->offer);
    }
    /* LXD may offer its driver's format, and falls back to the bytes of a disk. Earlier versions of covey use rsync. */
    const bool block = request->volume != NULL && request->volume->block;
    in->session->offer.extents = in->session->offer.extents && (block || receives_machine(in));
    in->session->offer.disk = in->session->offer.disk || receives_machine(in) ||
                              (block && (in->session->offer.extents || !in->session->offer.links));
    in->session->offer.checksums = in->session->offer.checksums && has_earlier_files(in);
    struct migration_offer answer = {.extents = in->session->offer.extents,
                                     .compress = in->session->offer.compress,
                                     .no_delete = in->session->offer.no_delete,
                                     .fixed = in->session->offer.fixed,
                                     .ids = in->session->offer.ids,
                                     .refresh = true,
                                     .xattrs = in->session->offer.xattrs,
                                     .links = in->session->offer.links,
                                     .checksums = in->session->offer.checksums,
                                     .index = in->session->offer.index,
                                     .disk = in->session->offer.disk,
                                     .chooses_carried = request->chooses_carried,
                                     .wanted_carried = request->wanted_carried,
                                     .wanted_carried_count = request->n_wanted_carried,
                                     .unprivileged = request->volume == NULL &&
                                                     !config__bool(request->spec, "security.privileged")};
    answer.snapshots = arena_alloc(&in->session->arena, (request->n_snapshots + 1) * sizeof(void *));
    for (size_t i = 0; i < request->n_snapshots; i++) {
        for (size_t k = 0; k < in->session->offer.count; k++) {
            if (strcmp(in->session->offer.snapshots[k]->name, request->snapshots[i]->name) == 0) {
                answer.snapshots[answer.count++] = in->session->offer.snapshots[k];
                break;
            }
        }
    }
    if (answer.count != request->n_snapshots) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "A snapshot was not offered");
    }
    const ProtobufCBinaryData *links = &request->hard_links;
    if ((links->len > 0 && hard_links__unpack(links->data, links->len, &in->hard_links, err) != STATUS_OK) ||
        id_ranges_read(in->session->offer.ids, &in->ids, err) != STATUS_OK ||
        (!request->is_carried && migration_watch_begin(&in->session->watch, control, fs, false, err) != STATUS_OK) ||
        migration_offer_send(request->is_carried ? fs : control, &answer, err) != STATUS_OK ||
        (answer.index && migration_index_receive(fs, request->like != NULL, &in->session->arena, in->taken, &in->inner,
                                                 err) != STATUS_OK)) {
        return err->code;
    }
    return request->like != NULL ? volumes__read(in->host, request->like, create_from_former, in, err)
                                 : create_target(in, err);
}

int migrate__take(struct host *host, const Covey__Internal__V1__TakeMigrationRequest *request, struct arena *arena,
                  Covey__Internal__V1__TakenMigration **out, struct error *err)
{
    Covey__Internal__V1__TakenMigration taken = COVEY__INTERNAL__V1__TAKEN_MIGRATION__INIT;
    struct migration_receiver in = {.host = host, .request = request, .taken = &taken};
    if (request->volume == NULL &&
        (instances__check_spec(request->spec, err) || instances__validate(host, request->spec, err))) {
        return err->code;
    }
    struct migration_session *session = in.session = session_claim(host, request->operation);
    if (session == NULL) {
        return error_set(err, STATUS_ABORTED, "The migration was interrupted: start it again");
    }
    int status = negotiate_and_receive(&in, err);
    const struct error *why = err;
    const bool waits = status == STATUS_OK && request->waits;
    if (!waits) {
        migration_outcome_send(session->streams[CONTROL], status != STATUS_OK ? why : NULL, ERROR_IGNORED);
        status = migration_watch_end(&session->watch, status, err);
    }
    if (status == STATUS_OK && request->volume == NULL) {
        idmap__next(host, request->spec, &session->arena, &taken.keys);
        application__add_key(host, request->spec, &session->arena, taken.keys);
    }
    *out = (Covey__Internal__V1__TakenMigration *)codec_copy(&taken.base, arena);
    id_ranges_free(&in.ids);
    buf_free(&in.hard_links);
    json_decref(in.inner);
    if (waits) {
        session_leave(host, session);
    } else {
        session_end(host, session);
    }
    return status;
}

void migrate__confirm(struct host *host, const char *operation)
{
    struct migration_session *session = session_claim(host, operation);
    if (session != NULL) {
        migration_outcome_send(session->streams[CONTROL], NULL, ERROR_IGNORED);
        session_end(host, session);
    }
}
