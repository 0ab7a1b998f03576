/* The leader's operations "Downloading image" and "Deleting image". The first records a file that a member holds and
 * has it copied; the second removes record and files. A new leader may repeat any step. */
#include "admission.h"
#include "holders.h"
#include "registry.h"
#include "unpacked.h"

#include "proto/core/cert.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "server/cluster/members.h"
#include "server/core/base/keys.h"
#include "server/core/base/names.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include "server/core/operations/interrupt.h"
#include "server/core/operations/rerun.h"
#include "server/core/operations/warn.h"
#include "server/services/volumes/admission.h"
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- upload: record, then copies ---- */

struct new_record {
    const Covey__Internal__V1__RegisterImageRequest *request;
    int64_t now;
};

static struct image_admission admission_of(const Covey__Internal__V1__RegisterImageRequest *request)
{
    return (struct image_admission){.project = project_or_default(request->project),
                                    .properties = (const void *)request->properties,
                                    .property_count = request->n_properties,
                                    .aliases = request->aliases,
                                    .alias_count = request->n_aliases,
                                    .profiles = request->profiles != NULL ? request->profiles->values : NULL,
                                    .profile_count = request->profiles != NULL ? request->profiles->n_values : 0,
                                    .size = request->size,
                                    .replaces = request->replaces,
                                    .is_cached = request->cached};
}

static int insert_parts(struct sql *sql, const Covey__Internal__V1__RegisterImageRequest *request, int64_t project,
                        int64_t image, struct error *err)
{
    int status = image_store_source(sql, image, request->source, err);
    for (size_t i = 0; i < request->n_properties && status == STATUS_OK; i++) {
        status = image_store_property(sql, image, request->properties[i]->key, request->properties[i]->value, err);
    }
    for (size_t i = 0; i < request->n_aliases && status == STATUS_OK; i++) {
        status =
            image_alias_insert(sql, project, image, request->aliases[i]->name, request->aliases[i]->description, err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    if (registry_store_pull(sql, image, request->pull, true, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (request->profiles == NULL) {
        return image_store_profiles(sql, image, request->project, (char *[]){"default"}, 1, err);
    }
    return image_store_profiles(sql, image, request->project, request->profiles->values, request->profiles->n_values,
                                err);
}

static int record_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct new_record *in = ud;
    const Covey__Internal__V1__RegisterImageRequest *request = in->request;
    int64_t project = 0, taken = 0, cached_for = 0;
    if (project_using(sql, request->project, "features.images", &project, err) != STATUS_OK ||
        sql_get_int(sql, &taken, err, "SELECT count(*) FROM images WHERE project_id = ?1 AND fingerprint = ?2", "is",
                    project, request->fingerprint) != STATUS_OK) {
        return (int)err->code;
    }
    if (taken > 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Image with same fingerprint already exists");
    }
    const struct image_admission admission = admission_of(request);
    if (image_admit(sql, &admission, err) != STATUS_OK ||
        image_cached_for(sql, &admission, &cached_for, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (sql_exec(sql, err,
                 "INSERT INTO images (project_id, fingerprint, filename, size, public, auto_update, architecture,"
                 " creation_date, expiry_date, upload_date, cached, type, cached_for)"
                 " VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, nullif(?13, 0))",
                 "issioosiiioii", project, request->fingerprint, request->filename, request->size, request->public_,
                 request->auto_update, request->architecture, request->created_at, request->expires_at, in->now,
                 request->cached, (int64_t)instance_type_of(request->type), cached_for) != STATUS_OK ||
        insert_parts(sql, request, project, sql_last_id(sql), err) != STATUS_OK) {
        return (int)err->code;
    }
    buf_printf(result, "%" PRId64 " %s", request->size, request->fingerprint); /* for image_resume() */
    /* Projects share files, so every member that holds the file holds it for the new record too. */
    return sql_exec(
        sql, err,
        "INSERT OR IGNORE INTO images_nodes (image_id, node_id) SELECT i.id, n.id FROM images AS i, nodes AS n"
        " WHERE i.fingerprint = ?1 AND (n.id = ?2 OR n.id IN"
        " (SELECT node_id FROM images_nodes JOIN images ON images.id = image_id WHERE images.fingerprint = ?1))",
        "si", request->fingerprint, request->member);
}

/* One more member holds the existing image. If that is the only usable copy, `refusal` gets a hint that says so. */
static int hold_duplicate(const Covey__Internal__V1__RegisterImageRequest *request, struct error *refusal,
                          struct error *err)
{
    bool available = true;
    if (image_is_available(request->fingerprint, &available, err) != STATUS_OK ||
        image_hold(request->fingerprint, request->member, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!available && refusal->code == STATUS_ALREADY_EXISTS) {
        error_hint(refusal, "its file was unavailable, and this import has restored it");
        images_defer_copies();
    }
    return STATUS_OK;
}

/* The caller holds IMAGE_LOCK, so that the row and the file change together. */
static int record_locked(struct op *op, const char *step, const Covey__Internal__V1__RegisterImageRequest *request,
                         struct error *err)
{
    struct new_record in = {.request = request, .now = time_unix_ns()};
    /* A deletion may have removed the file meanwhile. */
    int status = image_file_check(request->fingerprint, request->member, err);
    if (status == STATUS_OK) {
        status = op_write(op, step, record_write, &in, NULL, err);
    }
    if (status == STATUS_OK || status == STATUS_UNAVAILABLE || status == STATUS_UNKNOWN) {
        return status;
    }
    struct error ignored = ERROR_INIT;
    struct holders *holders = xcalloc(1, sizeof *holders);
    if (image_holders_read(request->fingerprint, holders, &ignored) == STATUS_OK && holders->records == 0) {
        /* no record uses it; a failure is only logged */
        image_file_remove(request->fingerprint, request->member, &ignored);
    } else if (ignored.code == STATUS_OK && !image_holds(holders, request->member)) {
        hold_duplicate(request, err, &ignored);
    }
    if (ignored.code != STATUS_OK) {
        log_warn("image.orphan", "fingerprint=%.12s member=%" PRIu64 " error=\"%s\"", request->fingerprint,
                 request->member, ignored.text);
    }
    free(holders);
    return status;
}

/* The image exists from its record on, so a failed copy does not fail the request. */
static int copy_recorded(struct op *op, const char *fingerprint, struct error *err)
{
    struct error failure = ERROR_INIT;
    const int status = image_replicate(fingerprint, &failure);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    if (status == STATUS_NOT_FOUND || op_runs_again(op, status, &failure)) {
        *err = failure;
        return status;
    }
    log_warn("image.copy", "fingerprint=%.12s error=\"%s\"", fingerprint, failure.text);
    op_warn(op, "The image does not have all of its copies yet, and covey will try again. %s", failure.text);
    images_defer_copies();
    return STATUS_OK;
}

static int refuse_step(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return error_set(err, STATUS_NOT_FOUND, "The image has no record yet");
}

int image_resume(struct op *op, const char *step, bool *is_recorded, struct error *err)
{
    AUTO(buf_free) struct buf result = {0};
    struct error failure = ERROR_INIT;
    *is_recorded = false;
    if (!op_taken_up(op)) {
        return STATUS_OK;
    }
    const int status = op_write(op, step, refuse_step, NULL, &result, &failure);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        *err = failure;
        return status;
    }
    char size[24], fingerprint[FINGERPRINT_SIZE];
    /* Leaders before 0.5 store no result. */
    if (result.len == 0 || sscanf(result.data, "%23s %64s", size, fingerprint) != 2) {
        return STATUS_OK;
    }
    *is_recorded = true;
    op_set_metadata(op, "fingerprint", json_string(fingerprint));
    op_set_metadata(op, "size", json_string(size));
    (void)op_end_cancellation(op, ERROR_IGNORED); /* a cancellation comes too late in either case */
    return copy_recorded(op, fingerprint, err);
}

int image_keep(struct op *op, const char *step, const Covey__Internal__V1__RegisterImageRequest *request,
               struct error *err)
{
    char size[24];
    snprintf(size, sizeof size, "%" PRId64, request->size);
    op_set_metadata(op, "fingerprint", json_string(request->fingerprint));
    op_set_metadata(op, "size", json_string(size));
    /* The record is the switch of a user's request. The copies to other members follow it in any case. */
    if (!request->cached && str_empty(request->replaces) && op_end_cancellation(op, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = name_lock(IMAGE_LOCK, request->fingerprint, err);
    if (status == STATUS_OK) {
        status = record_locked(op, step, request, err);
        name_unlock(IMAGE_LOCK, request->fingerprint);
    }
    if (status == STATUS_OK && request->cached && str_empty(request->replaces)) {
        images_defer_copies(); /* an instance is waiting for the image */
    } else if (status == STATUS_OK && str_empty(request->replaces)) {
        status = copy_recorded(op, request->fingerprint, err);
    } else if (status == STATUS_OK) { /* the image that this one replaces stays until the copies exist */
        status = image_replicate(request->fingerprint, err);
    }
    return status;
}

static int upload_run(struct op *op, struct error *err)
{
    const Covey__Internal__V1__RegisterImageRequest *request =
        (const Covey__Internal__V1__RegisterImageRequest *)op_request(
            op, &covey__internal__v1__register_image_request__descriptor, err);
    bool is_recorded = false;
    if (request == NULL || image_resume(op, "record", &is_recorded, err) != STATUS_OK) {
        return (int)err->code;
    }
    return is_recorded ? STATUS_OK : image_keep(op, "record", request, err);
}

static const struct op_kind upload_kind = {
    .type = KIND_IMAGE_UPLOAD, .description = "Downloading image", .class = OP_TASK, .run = upload_run};

static int upload_prepare(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    int64_t project = 0;
    return project_using(sql, ud, "features.images", &project, err);
}

int image_register(struct rpc_call *call, const Covey__Internal__V1__RegisterImageRequest *request,
                   Covey__V1__Operation **out, struct error *err)
{
    char *metadata =
        !str_empty(request->secret) ? arena_printf(rpc_arena(call), "{\"secret\":\"%s\"}", request->secret) : NULL;
    const struct image_admission admission = admission_of(request);
    if (image_admit_values(&admission, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct op_spec spec = {.kind = &upload_kind,
                           .project = project_or_default(request->project),
                           .member = request->member,
                           .request = &request->base,
                           .metadata_json = metadata,
                           .prepare = upload_prepare,
                           .ud = (void *)project_or_default(request->project)};
    return op_create(call, &spec, out, err);
}

int image_record(struct rpc_call *call, const Covey__Internal__V1__RegisterImageRequest *request,
                 Covey__V1__Operation **response, struct error *err, void *ud)
{
    return image_register(call, request, response, err);
}

/* ---- delete ---- */

struct removal {
    struct arena *arena;
    const char *project, *fingerprint;
    bool last; /* no other project has it */
    bool only_if_expired;
    bool needs_holders; /* it is refused while a member with the file is offline */
    int64_t cache_days; /* images.remote_cache_expiry of the server */
    Covey__V1__Image *image;
};

static int removal_find(struct sql *sql, struct removal *in, int64_t *id, struct error *err)
{
    int64_t project = 0, records = 0;
    if (project_using(sql, in->project, "features.images", &project, err) != STATUS_OK ||
        image_row_find(sql, project, in->fingerprint, false, id, err) != STATUS_OK ||
        image_load(sql, *id, in->project, &in->image, in->arena, err) != STATUS_OK ||
        sql_get_int(sql, &records, err, "SELECT count(*) FROM images WHERE fingerprint = ?1", "s",
                    in->image->fingerprint) != STATUS_OK) {
        return (int)err->code;
    }
    in->last = records == 1;
    bool due = true;
    if (in->only_if_expired && image_has_expired(sql, *id, in->cache_days, &due, err) != STATUS_OK) {
        return (int)err->code;
    }
    return due ? STATUS_OK : error_set(err, STATUS_NOT_FOUND, "The image has not expired");
}

static int removal_read(struct sql *sql, void *ud, struct error *err)
{
    int64_t id = 0;
    return removal_find(sql, ud, &id, err);
}

/* The result lists the members whose files are to be removed. A repeated step needs it after the rows are gone. */
static int removal_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct removal *in = ud;
    int64_t id = 0;
    if (removal_find(sql, in, &id, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s = sql_query(sql, "SELECT node_id FROM images_nodes WHERE image_id = ?1", "i", id);
    while (in->last && sql_next(s)) {
        buf_printf(result, "%" PRId64 " ", sql_int(s, 0));
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "DELETE FROM images WHERE id = ?1", "i", id);
}

static int holders_online(const char *fingerprint, struct error *err)
{
    struct holders *holders = xcalloc(1, sizeof *holders);
    int status = image_holders_read(fingerprint, holders, err);
    const struct view *view = view_get();
    for (size_t i = 0; i < holders->count && status == STATUS_OK; i++) {
        const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, holders->members[i]);
        if (!member_online(the_daemon, holders->members[i])) {
            status = member != NULL
                         ? member_refuse_down(member->name, member->address, err)
                         : error_because(err, CAUSE_MEMBER_OFFLINE, STATUS_UNAVAILABLE, "peer node (unknown) is down");
        }
    }
    view_unref(view);
    free(holders);
    return status;
}

/* The record is gone already. If the member does not answer, images_remove_unknown() removes the file later. */
static int remove_file(const char *fingerprint, uint64_t member, struct error *err)
{
    struct error failure = ERROR_INIT;
    const int status = image_file_remove(fingerprint, member, &failure);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    if (!failure.not_leader && (status == STATUS_UNAVAILABLE || status == STATUS_DEADLINE_EXCEEDED)) {
        log_warn("image.orphan", "fingerprint=%.12s member=%" PRIu64 " error=\"%s\"", fingerprint, member,
                 failure.text);
        return STATUS_OK;
    }
    *err = failure;
    return status;
}

static int delete_locked(struct op *op, const char *step, struct removal *in, struct error *err)
{
    struct buf members = {0};
    bool gone = false;
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, removal_read, in, NULL, err);
    if (status == STATUS_OK && in->last && in->needs_holders) {
        status = holders_online(in->fingerprint, err);
    }
    if (status == STATUS_OK || status == STATUS_NOT_FOUND) { /* this operation may have removed the rows earlier */
        status = op_write(op, step, removal_write, in, &members, err);
    }
    for (char *at = members.data; status == STATUS_OK && at != NULL && *at != '\0';) {
        uint64_t member = strtoull(at, &at, 10);
        struct holders *now = xcalloc(1, sizeof *now);
        status = image_holders_read(in->fingerprint, now, err);
        if (status == STATUS_OK && now->records == 0) { /* it may have been uploaded again since */
            status = remove_file(in->fingerprint, member, err);
            gone = true;
        }
        free(now);
        at += strspn(at, " ");
    }
    if (status == STATUS_OK && gone) {
        images_remove_unpacked();
    }
    buf_free(&members);
    return status;
}

static int remove_image(struct op *op, const char *step, struct removal in, struct error *err)
{
    int status = name_lock(IMAGE_LOCK, in.fingerprint, err);
    if (status == STATUS_OK) {
        status = delete_locked(op, step, &in, err);
        name_unlock(IMAGE_LOCK, in.fingerprint);
    }
    return status;
}

int image_remove(struct op *op, const char *step, const char *project, const char *fingerprint, struct error *err)
{
    const struct removal in = {.arena = op_arena(op), .project = project, .fingerprint = fingerprint};
    return remove_image(op, step, in, err);
}

int image_remove_expired(struct op *op, const char *step, const char *project, const char *fingerprint,
                         struct error *err)
{
    const struct removal in = {.arena = op_arena(op),
                               .project = project,
                               .fingerprint = fingerprint,
                               .only_if_expired = true,
                               .cache_days = config_int("images.remote_cache_expiry")};
    return remove_image(op, step, in, err);
}

static int delete_run(struct op *op, struct error *err)
{
    const Covey__V1__DeleteImageRequest *request =
        (const Covey__V1__DeleteImageRequest *)op_request(op, &covey__v1__delete_image_request__descriptor, err);
    if (request == NULL) {
        return err->code;
    }
    const struct removal in = {.arena = op_arena(op),
                               .project = project_or_default(request->project),
                               .fingerprint = request->fingerprint,
                               .needs_holders = true};
    return remove_image(op, "delete", in, err);
}

static const struct op_kind delete_kind = {
    .type = KIND_IMAGE_DELETE, .description = "Deleting image", .class = OP_TASK, .run = delete_run};

int image_delete(struct rpc_call *call, const Covey__V1__DeleteImageRequest *request, Covey__V1__Operation **response,
                 struct error *err, void *ud)
{
    struct removal in = {
        .arena = rpc_arena(call), .project = project_or_default(request->project), .fingerprint = request->fingerprint};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, removal_read, &in, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    Covey__V1__DeleteImageRequest full = COVEY__V1__DELETE_IMAGE_REQUEST__INIT;
    full.fingerprint = in.image->fingerprint;
    full.project = (char *)in.project;
    char *resources =
        arena_printf(in.arena, "{\"images\":[\"%s\"]}", image_url(in.arena, "images", full.fingerprint, in.project));
    struct op_spec spec = {
        .kind = &delete_kind, .project = in.project, .resources_json = resources, .request = &full.base};
    return op_create(call, &spec, response, err);
}

void image_keep_register(void)
{
    op_register(&upload_kind);
    op_register(&delete_kind);
}
