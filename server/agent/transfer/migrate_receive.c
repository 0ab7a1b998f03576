/* Receives a volume or an instance, with its snapshots, from another server (see migrate.h). Runs on the calls'
 * threads. */
#include "migrate_private.h"

#include "custom_transfer.h"
#include "disk_stream.h"
#include "machine_import.h"
#include "received_owners.h"
#include "server/agent/application/application.h"
#include "server/agent/instance/instance.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/drivers/raw_images.h"
#include "server/agent/storage/empty_root.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/inner.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/storage/volume_quota.h"
#include "server/agent/storage/volumes.h"
#include "server/lib/migration/index.h"
#include "server/model/instances/instance_type.h"
#include "volume_copies.h"
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

typedef Covey__Internal__V1__MigrationSession Request;
typedef Covey__Internal__V1__MigrationSnapshot Snapshot;

int migrate__open(struct host *host, const Request *request, struct arena *arena,
                  Covey__Internal__V1__MigrationOffer **out, struct error *err)
{
    struct migration_session *session = NULL;
    if (migrate__open_session(host, request, &session, err) != STATUS_OK) {
        return err->code;
    }
    if (!request->sends && migrate__receive_offer(session, MIGRATE_CONTROL, err) != STATUS_OK) {
        migrate__end_session(host, session);
        return err->code;
    }
    Covey__Internal__V1__MigrationOffer offer = COVEY__INTERNAL__V1__MIGRATION_OFFER__INIT;
    offer.snapshots = session->offer.snapshots;
    offer.n_snapshots = session->offer.count;
    offer.identity = session->offer.identity != NULL ? session->offer.identity : "";
    offer.carried_list = session->offer.carried_list != NULL ? session->offer.carried_list : "";
    *out = (Covey__Internal__V1__MigrationOffer *)codec_copy(&offer.base, arena);
    migrate__leave_session(host, session);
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
    const struct rsync_lane lane = migrate__lane(in->session);
    char *incoming = xasprintf("%s/" MACHINE_INCOMING, in->folder);
    const bool received =
        machine_import__begin(in->folder, err) == STATUS_OK &&
        migrate__run_rsync(in->host, in->session, (struct rsync_job){.volume = incoming, .receives = true}, err) ==
            STATUS_OK &&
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
    struct rsync_options options = migrate__rsync_options(in->session);
    /* Rebuilt files share no data, so each snapshot would take the space of a whole volume. */
    options.ignore_times = !options.checksums && snapshot == NULL && has_earlier_files(in);
    if (in->request->volume != NULL) {
        const struct rsync_lane lane = migrate__lane(in->session);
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
    if (inner__prepare(in->host, in->request->spec->pool, in->folder, inner, in->request->spec->quota, err) !=
            STATUS_OK ||
        migrate__run_rsync(in->host, in->session, job, err) != STATUS_OK ||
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
    int64_t bytes = 0;
    for (size_t i = 0; i < in->request->n_snapshots; i++) {
        if (receive_one(in, in->like, in->request->snapshots[i]->name, err) != STATUS_OK ||
            volumes__receive(in->host, in->request->snapshots[i]->volume, &copy, err) != STATUS_OK ||
            volume_quota__add_snapshot(in->host, in->request->snapshots[i]->volume, &bytes, err) != STATUS_OK) {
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
    struct migration_stream *control = in->session->streams[MIGRATE_CONTROL], *fs = in->session->streams[MIGRATE_FS];
    if ((request->is_carried && migrate__receive_offer(in->session, MIGRATE_FS, err) != STATUS_OK) ||
        check_offered_type(in, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Compression is slower than most networks: it is declined unless the sender does not negotiate. */
    in->session->offer.compress = in->session->offer.compress && in->session->offer.fixed;
    if (receives_machine(in)) {
        migrate__decline_features(&in->session->offer);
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
    struct migration_session *session = in.session = migrate__claim_session(host, request->operation);
    if (session == NULL) {
        return error_set(err, STATUS_ABORTED, "The migration was interrupted: start it again");
    }
    int status = negotiate_and_receive(&in, err);
    const struct error *why = err;
    const bool waits = status == STATUS_OK && request->waits;
    if (!waits) {
        migration_outcome_send(session->streams[MIGRATE_CONTROL], status != STATUS_OK ? why : NULL, ERROR_IGNORED);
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
        migrate__leave_session(host, session);
    } else {
        migrate__end_session(host, session);
    }
    return status;
}

void migrate__confirm(struct host *host, const char *operation)
{
    struct migration_session *session = migrate__claim_session(host, operation);
    if (session != NULL) {
        migration_outcome_send(session->streams[MIGRATE_CONTROL], NULL, ERROR_IGNORED);
        migrate__end_session(host, session);
    }
}
