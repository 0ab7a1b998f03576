/* The leader's work on copies of image files: on cluster.images_minimal_replica members, and the synchronization of all. Operation workers run it and may
 * block on agents. A copy is made without the lock of its image and recorded under it, so that an image deleted meanwhile leaves no file behind. Every step
 * may be repeated by a next leader. */
#include "holders.h"

#include "server/core/base/names.h"
#include "server/core/base/keys.h"
#include "server/core/base/project.h"
#include "server/core/base/quota.h"
#include "server/core/base/shared_objects.h"
#include "server/cluster/members.h"
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum { SYNC_CALL_MS = 20000 };

static atomic_bool sync_again; /* somebody asked while a synchronization ran */
static atomic_bool sync_ending; /* the running one may not read sync_again any more, so a request needs a new operation */

/* Records a file that is on a member now; removes it again when the image is gone meanwhile. */
static int record_holder(const char *fingerprint, uint64_t member, struct error *err)
{
    if (name_lock(IMAGE_LOCK, fingerprint, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = image_hold(fingerprint, member, err);
    if (status == STATUS_NOT_FOUND) {
        struct error remove = ERROR_INIT;
        if (image_file_remove(fingerprint, member, &remove) != STATUS_OK) {
            log_warn("image.orphan", "fingerprint=%.12s member=%" PRIu64 " error=\"%s\"", fingerprint, member, remove.text);
        }
    }
    name_unlock(IMAGE_LOCK, fingerprint);
    return status;
}

/* Members that may get a copy: online, not evacuated, without the file; in random order. */
static size_t candidates(const struct holders *holders, uint64_t *out)
{
    size_t n = 0;
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_members && n < IMAGE_HOLDERS_MAX; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state == MEMBER_CREATED && member_online(the_daemon, member->id) && !image_holds(holders, member->id)) {
            out[n++] = member->id;
        }
    }
    view_unref(view);
    image_members_shuffle(out, n);
    return n;
}

/* Until min(cluster.images_minimal_replica, usable members) have it (spec/api.md 8.7). A member that does not answer is replaced by another one; any
 * other failure is an error, and a copy that was not completed is not recorded. */
int image_replicate(const char *fingerprint, struct error *err)
{
    struct holders *holders = xcalloc(1, sizeof *holders);
    uint64_t *targets = xcalloc(IMAGE_HOLDERS_MAX, sizeof *targets);
    int64_t wanted = config_int("cluster.images_minimal_replica");
    int status = image_holders_read(fingerprint, holders, err);
    size_t n = status == STATUS_OK ? candidates(holders, targets) : 0, have = holders->count;
    for (size_t i = 0; i < n && status == STATUS_OK && (wanted < 0 || have < (uint64_t)wanted); i++) {
        status = image_file_copy(NULL, holders, targets[i], err);
        if (status == STATUS_OK) {
            status = record_holder(fingerprint, targets[i], err);
            have += status == STATUS_OK;
        } else if (!err->not_leader && !member_connected(targets[i])) {
            log_warn("image.copy", "fingerprint=%.12s member=%" PRIu64 " error=\"%s\"", fingerprint, targets[i], err->text);
            images_defer_copies();
            *err = (struct error)ERROR_INIT;
            status = STATUS_OK;
        } else {
            error_prefix(err, "Failed to copy image to another member");
        }
    }
    free(targets);
    free(holders);
    return status;
}

/* ---- synchronization ---- */

struct all {
    struct arena *arena;
    char **fingerprints;
    size_t count;
};

static int read_fingerprints(struct sql *sql, void *ud, struct error *err)
{
    struct all *in = ud;
    int64_t count = 0;
    int status = sql_get_int(sql, &count, err, "SELECT count(DISTINCT fingerprint) FROM images", "");
    in->fingerprints = arena_alloc(in->arena, ((size_t)count + 1) * sizeof *in->fingerprints);
    struct sql_stmt *s = sql_query(sql, "SELECT DISTINCT fingerprint FROM images ORDER BY 1", "");
    while (status == STATUS_OK && sql_next(s) && in->count < (size_t)count) {
        in->fingerprints[in->count++] = arena_strdup(in->arena, sql_text(s, 0));
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

struct secure {
    struct all all;
    uint64_t member;
};

static int read_only_here(struct sql *sql, void *ud, struct error *err)
{
    static const char query[] =
        "SELECT DISTINCT i.fingerprint FROM images AS i JOIN images_nodes AS n ON n.image_id = i.id WHERE n.node_id = ?1 AND NOT EXISTS"
        " (SELECT 1 FROM images AS j JOIN images_nodes AS m ON m.image_id = j.id WHERE j.fingerprint = i.fingerprint AND m.node_id <> ?1) ORDER BY 1";
    struct secure *in = ud;
    int64_t count = 0;
    int status = sql_get_int(sql, &count, err, "SELECT count(*) FROM images_nodes WHERE node_id = ?1", "i", (int64_t)in->member);
    in->all.fingerprints = arena_alloc(in->all.arena, ((size_t)count + 1) * sizeof *in->all.fingerprints);
    struct sql_stmt *s = sql_query(sql, query, "i", (int64_t)in->member);
    while (status == STATUS_OK && sql_next(s) && in->all.count < (size_t)count) {
        in->all.fingerprints[in->all.count++] = arena_strdup(in->all.arena, sql_text(s, 0));
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

int images_secure(struct daemon *daemon, uint64_t member, bool force, struct error *err)
{
    struct error why = ERROR_INIT;
    struct arena arena;
    arena_init(&arena);
    struct secure in = {.all = {.arena = &arena}, .member = member};
    int status = daemon_read(daemon, DB_LINEARIZABLE, read_only_here, &in, NULL, &why);
    for (size_t i = 0; i < in.all.count && status == STATUS_OK; i++) {
        status = image_replicate(in.all.fingerprints[i], &why);
        status = status == STATUS_NOT_FOUND ? STATUS_OK : status; /* deleted meanwhile */
    }
    arena_clear(&arena);
    if (status != STATUS_OK && force) {
        log_warn("images.lost", "member=%" PRIu64 " error=\"%s\"", member, why.text);
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return why.not_leader ? status : error_prefix(err, "Failed to sync images");
    }
    return STATUS_OK;
}

/* One image's failure does not keep the others from being copied; the first one is the operation's. */
static int sync_rounds(struct op *op, struct error *err)
{
    int status = STATUS_OK;
    do {
        atomic_store(&sync_ending, false);
        atomic_store(&sync_again, false);
        struct all all = {.arena = op_arena(op)};
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_fingerprints, &all, NULL, err) != STATUS_OK) {
            return err->code;
        }
        for (size_t i = 0; i < all.count; i++) {
            struct error one = ERROR_INIT;
            int rc = image_replicate(all.fingerprints[i], &one);
            if (rc != STATUS_OK && rc != STATUS_NOT_FOUND) { /* not found: deleted meanwhile */
                log_warn("image.synchronize", "fingerprint=%.12s error=\"%s\"", all.fingerprints[i], one.text);
                *err = status == STATUS_OK ? one : *err;
                status = rc;
            }
            if (one.not_leader) {
                return rc;
            }
        }
        atomic_store(&sync_ending, true);
    } while (atomic_load(&sync_again));
    return status == STATUS_OK ? STATUS_OK : (int)err->code;
}

/* Operations that were created while another was ending take turns, or each would choose its own targets. */
static int sync_run(struct op *op, struct error *err)
{
    static pthread_mutex_t turn = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&turn);
    const int status = sync_rounds(op, err);
    pthread_mutex_unlock(&turn);
    return status;
}

static const struct op_kind sync_kind = {.type = KIND_IMAGE_SYNC, .description = "Synchronizing images", .class = OP_TASK, .run = sync_run};

static int sync_prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    int64_t running = 0;
    int status = sql_get_int(sql, &running, err, "SELECT count(*) FROM operations WHERE type = ?1 AND status IN (?2, ?3) AND uuid <> ?4", "iiis", (int64_t)KIND_IMAGE_SYNC,
        (int64_t)OP_PENDING, (int64_t)OP_RUNNING, uuid);
    return status == STATUS_OK && running > 0 && !atomic_load(&sync_ending) ? error_set(err, STATUS_ALREADY_EXISTS, "Images are already being synchronized") : status;
}

static int synchronize_images(struct rpc_call *call, const Covey__V1__Empty *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct op_spec spec = {.kind = &sync_kind, .prepare = sync_prepare};
    Covey__V1__Operation *operation = NULL;
    atomic_store(&sync_again, true); /* before the look at the running one, which clears it as it begins a round */
    int status = op_create(call, &spec, &operation, err);
    return status == STATUS_ALREADY_EXISTS ? STATUS_OK : status;
}

int images_synchronize(struct daemon *daemon, struct error *err)
{
    struct arena arena;
    ProtobufCMessage *response = NULL;
    Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
    struct rpc_channel *channel = member_channel(daemon, daemon_id(daemon), err);
    if (channel == NULL) {
        return (int)err->code;
    }
    struct rpc_options options = {.timeout_ms = SYNC_CALL_MS};
    arena_init(&arena);
    int status = rpc_unary(channel, "covey.internal.v1.Images", "SynchronizeImages", &request.base, &response, &arena, &options, err);
    arena_clear(&arena);
    rpc_channel_unref(channel);
    return status;
}

/* ---- questions of receiving members ---- */

struct upload_check {
    const char *project;
    const struct caller *caller;
    int64_t bytes_left;
};

static int read_bytes_left(struct sql *sql, void *ud, struct error *err)
{
    struct upload_check *in = ud;
    int64_t project = 0;
    if (project_using(sql, in->project, "features.images", &project, err) != STATUS_OK ||
        shared_objects_check_writer(sql, in->caller, &shared_images, in->project, err) != STATUS_OK) {
        return (int)err->code;
    }
    return quota_left(sql, project, &in->bytes_left, err);
}

static int check_upload(struct rpc_call *call, const Covey__Internal__V1__CheckUploadRequest *request, Covey__Internal__V1__CheckUploadResponse **response, struct error *err, void *ud)
{
    struct upload_check in = {project_or_default(request->project), rpc_caller(call)};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_bytes_left, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__Internal__V1__CheckUploadResponse *out = arena_alloc(rpc_arena(call), sizeof *out);
    covey__internal__v1__check_upload_response__init(out);
    out->limited = in.bytes_left != QUOTA_NONE;
    out->bytes_left = in.bytes_left;
    *response = out;
    return STATUS_OK;
}

static int locate_image(struct rpc_call *call, const Covey__Internal__V1__LocateImageRequest *request, Covey__Internal__V1__LocateImageResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct holders *holders = arena_alloc(arena, sizeof *holders);
    int status = image_holders_read_online(request->fingerprint, holders, err);
    if (status != STATUS_OK) {
        return status;
    }
    Covey__Internal__V1__LocateImageResponse *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__locate_image_response__init(out);
    out->records = holders->records;
    out->members = holders->members;
    out->n_members = holders->count;
    *response = out;
    return STATUS_OK;
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Internal_Images, CheckUpload, check_upload),
    RPC_METHOD(Internal_Images, RegisterImage, image_record),
    RPC_METHOD(Internal_Images, LocateImage, locate_image),
    RPC_METHOD(Internal_Images, SynchronizeImages, synchronize_images),
    RPC_METHOD(Internal_Images, MaintainImages, image_maintain),
    RPC_METHOD(Internal_Images, UseImageSecret, image_secret_use),
};

void image_copies_bind(void)
{
    image_keep_register();
    op_register(&sync_kind);
    rpc_bind("covey.internal.v1.Images", bindings, sizeof bindings / sizeof *bindings, NULL);
}
