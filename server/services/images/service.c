/* covey.v1.Images: records as clients see them. Handlers run on the leader; upload.c has those of the receiving member, keep.c and copies.c the
 * operations, aliases.c the aliases. */
#include "admission.h"

#include "proto/rpc/refusal.h"
#include "proto/core/url.h"
#include "proto/rpc/omitted.h"
#include "registry.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/cluster/noun.h"
#include "server/core/base/list_window.h"
#include "server/core/events/events.h"
#include "server/model/instances/oci_rules.h"
#include <stdlib.h>
#include <string.h>

char *image_url(struct arena *arena, const char *noun, const char *name, const char *project)
{
    return project_url(arena, arena_printf(arena, "/1.0/%s%s", noun, url_format(arena, "/%s", name)), project);
}

/* ---- reading ---- */

struct lookup {
    struct arena *arena;
    const char *project;
    const struct caller *caller;
    const char *prefix; /* one image */
    const char *secret; /* opens one that is not public */
    bool public_only, full;
    bool everywhere; /* in all projects that the caller sees */
    struct list_window *window; /* of a list; may be NULL */
    Covey__V1__Image **images;
    size_t count;
};

static int read_one(struct sql *sql, void *ud, struct error *err)
{
    struct lookup *in = ud;
    int64_t project = 0, id = 0;
    int status = project_using(sql, in->project, "features.images", &project, err);
    in->images = arena_alloc(in->arena, sizeof *in->images);
    const bool secret = !str_empty(in->secret);
    status = status == STATUS_OK ? image_row_find(sql, project, in->prefix, in->public_only && !secret, &id, err) : status;
    status = status == STATUS_OK ? image_load(sql, id, in->project, &in->images[0], in->arena, err) : status;
    if (status != STATUS_OK || !in->public_only || !secret || in->images[0]->public_) {
        return status;
    }
    bool good = false;
    status = image_secret_check(sql, in->images[0]->fingerprint, in->secret, &good, err);
    return status == STATUS_OK && !good ? error_because(err, CAUSE_NO_IMAGE, STATUS_NOT_FOUND, "Image not found") : status;
}

static int read_project(struct sql *sql, void *ud, int64_t project, const char *name, struct error *err)
{
    struct lookup *in = ud;
    int status = STATUS_OK;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT images.id, fingerprint, projects.name FROM images JOIN projects ON"
                                   " projects.id = project_id WHERE project_id = ?1 AND (?2 = 0 OR public = 1)"
                                   " AND fingerprint >= ?3 ORDER BY fingerprint",
                                   "ios", project, in->public_only, list_window_from(in->window, LIST_KEY(name)));
    while (status == STATUS_OK && sql_next(s) && list_window_take(in->window, LIST_KEY(name, sql_text(s, 1)))) {
        Covey__V1__Image *image = NULL;
        if (in->full) {
            status = image_load(sql, sql_int(s, 0), in->everywhere ? sql_text(s, 2) : in->project, &image, in->arena, err);
        } else {
            image = arena_alloc(in->arena, sizeof *image);
            covey__v1__image__init(image);
            image->fingerprint = arena_strdup(in->arena, sql_text(s, 1));
        }
        if (image != NULL && in->everywhere) {
            image->project = arena_strdup(in->arena, sql_text(s, 2));
        }
        in->images = arena_grow(in->arena, in->images, in->count, sizeof *in->images);
        in->images[in->count++] = image;
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

static int read_all(struct sql *sql, void *ud, struct error *err)
{
    struct lookup *in = ud;
    int64_t project = 0;
    if (in->everywhere) {
        return project_each(sql, in->caller, "features.images", read_project, in, err);
    }
    int status = project_using(sql, in->project, "features.images", &project, err);
    return status == STATUS_OK ? read_project(sql, in, project, in->project, err) : status;
}

/* The URL of an image's server can hold a password, which only the server's administrators see. */
static void conceal_credentials(struct lookup *in, const struct caller *caller, size_t count)
{
    for (size_t i = 0; i < count && (caller->class == CALLER_NONE || caller->restricted); i++) {
        Covey__V1__ImageUpdateSource *source = in->images[i]->update_source;
        const char *scheme_end = source != NULL ? strstr(source->server, "://") : NULL;
        const char *authority = scheme_end != NULL ? scheme_end + strlen("://") : "";
        if (memchr(authority, '@', strcspn(authority, "/")) != NULL) {
            source->server = url_without_credentials(source->server, in->arena);
        }
    }
}

static int list_images(struct rpc_call *call, const Covey__V1__ListImagesRequest *request, Covey__V1__ListImagesResponse **response,
                       struct error *err, void *ud)
{
    struct lookup in = {.arena = rpc_arena(call),
                        .project = project_or_default(request->project),
                        .caller = rpc_caller(call),
                        .full = request->recursion != 0,
                        .window = list_window_of(call),
                        .everywhere = request->all_projects};
    if (in.everywhere && in.caller->class == CALLER_NONE) {
        return error_set(err, STATUS_PERMISSION_DENIED, "Untrusted callers can list the public images of only one project");
    }
    in.public_only = !in.everywhere && !rpc_sees(in.caller, in.project);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_all, &in, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    conceal_credentials(&in, in.caller, in.count);
    Covey__V1__ListImagesResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__v1__list_images_response__init(out);
    if (request->recursion != 0) {
        out->images = in.images;
        out->n_images = in.count;
    }
    out->urls = arena_alloc(in.arena, (in.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < in.count; i++) {
        out->urls[out->n_urls++] = image_url(in.arena, "images", in.images[i]->fingerprint,
                                              in.everywhere ? in.images[i]->project : in.project);
    }
    *response = out;
    return STATUS_OK;
}

static int get_image(struct rpc_call *call, const Covey__V1__GetImageRequest *request, Covey__V1__Image **response,
                     struct error *err, void *ud)
{
    struct lookup in = {
        .arena = rpc_arena(call), .project = project_or_default(request->project), .prefix = request->fingerprint, .secret = request->secret};
    in.public_only = !rpc_sees(rpc_caller(call), in.project);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_one, &in, NULL, err);
    if (status == STATUS_OK) {
        conceal_credentials(&in, rpc_caller(call), 1);
        *response = in.images[0];
    }
    return status;
}

/* ---- update ---- */

struct update {
    const Covey__V1__UpdateImageRequest *request;
    struct arena *arena;
    const char *project;
    bool patch;
    int64_t expires_ns;
    char *fingerprint; /* out: in full */
};

/* PUT: exactly these; PATCH: on top of what is there. */
static int store_properties(struct sql *sql, const struct update *in, int64_t id, const Covey__V1__Image *now,
                            struct error *err)
{
    const Covey__V1__UpdateImageRequest *request = in->request;
    int status = STATUS_OK;
    for (size_t i = 0; i < now->n_properties && !in->patch && status == STATUS_OK; i++) {
        bool kept = false;
        for (size_t k = 0; k < request->n_properties && !kept; k++) {
            kept = strcmp(request->properties[k]->key, now->properties[i]->key) == 0;
        }
        status = kept ? STATUS_OK : image_store_property(sql, id, now->properties[i]->key, NULL, err);
    }
    for (size_t k = 0; k < request->n_properties && status == STATUS_OK; k++) {
        status = image_store_property(sql, id, request->properties[k]->key, request->properties[k]->value, err);
    }
    return status == STATUS_OK ? image_check_property_count(sql, id, err) : status;
}

static struct image_admission admission_of(const struct update *in)
{
    const Covey__V1__UpdateImageRequest *request = in->request;
    return (struct image_admission){.project = in->project,
                                    .properties = (const void *)request->properties,
                                    .property_count = request->n_properties,
                                    .profiles = request->profiles,
                                    .profile_count = mask_has(request->update_mask, "profiles") ? request->n_profiles : 0,
                                    .expires_at = request->expires_at};
}

/* The stock clients send the year 1, which reads as unset, for a document without the field. Only requests that come
 * from a document have `omitted`, which always names itself. */
static bool keeps_expiry(const Covey__V1__UpdateImageRequest *request)
{
    return request->expires_at == NULL && request->update_mask == NULL && request->n_omitted > 0;
}

static int update_profiles(struct sql *sql, const struct update *in, int64_t id, struct error *err)
{
    const Covey__V1__UpdateImageRequest *request = in->request;
    int64_t elsewhere = 0;
    if (omitted_has(request->omitted, request->n_omitted, "profiles")) {
        return image_store_profiles(sql, id, in->project, (char *[]){"default"}, 1, err);
    }
    if (image_store_profiles(sql, id, in->project, request->profiles, request->n_profiles, err) != STATUS_OK ||
        sql_get_int(sql, &elsewhere, err, "SELECT count(*) FROM images_profiles WHERE image_id = ?1", "i", id) != STATUS_OK) {
        return (int)err->code;
    }
    if (request->n_profiles == 0 && elsewhere > 0) { /* no rows would mean the default profile */
        error_set(err, STATUS_FAILED_PRECONDITION, "The profiles of an image cannot be empty while another project has profiles for it");
        return error_hint_shell(err, "launch with --no-profiles instead");
    }
    return STATUS_OK;
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct update *in = ud;
    const Covey__V1__UpdateImageRequest *request = in->request;
    int64_t project = 0, id = 0;
    Covey__V1__Image *now = NULL;
    int status = project_using(sql, in->project, "features.images", &project, err);
    status = status == STATUS_OK ? image_row_find(sql, project, request->fingerprint, false, &id, err) : status;
    status = status == STATUS_OK ? image_load(sql, id, in->project, &now, in->arena, err) : status;
    status = status == STATUS_OK ? etag_check(request->if_match, now->etag, err) : status;
    const struct image_admission admission = admission_of(in);
    if (status != STATUS_OK || image_admit(sql, &admission, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (now->needs_credentials) { /* this project could make it public */
        return image_refuse_private(err);
    }
    buf_puts(result, now->fingerprint);
    if (mask_has(request->update_mask, "auto_update")) {
        status = sql_exec(sql, err, "UPDATE images SET auto_update = ?2 WHERE id = ?1", "io", id, request->auto_update);
    }
    if (status == STATUS_OK && mask_has(request->update_mask, "public")) {
        status = sql_exec(sql, err, "UPDATE images SET public = ?2 WHERE id = ?1", "io", id, request->public_);
    }
    if (status == STATUS_OK && mask_has(request->update_mask, "expires_at") && !keeps_expiry(request)) {
        status = sql_exec(sql, err, "UPDATE images SET expiry_date = ?2 WHERE id = ?1", "ii", id, in->expires_ns);
    }
    if (status == STATUS_OK && mask_has(request->update_mask, "properties")) {
        status = store_properties(sql, in, id, now, err);
    }
    if (status != STATUS_OK || !mask_has(request->update_mask, "profiles")) {
        return status;
    }
    return update_profiles(sql, in, id, err);
}

static void updated(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct update *in = ud;
    const struct buf *fingerprint = result;
    events_lifecycle("image-updated", image_url(in->arena, "images", fingerprint->len > 0 ? fingerprint->data : in->request->fingerprint, in->project), in->project,
        rpc_caller(call), NULL, NULL);
}

static int update_image(struct rpc_call *call, const Covey__V1__UpdateImageRequest *request, Covey__V1__Empty **response,
                        struct error *err, void *ud)
{
    struct update in = {.request = request,
                        .arena = rpc_arena(call),
                        .project = project_or_default(request->project),
                        .patch = request->update_mask != NULL};
    const struct image_admission admission = admission_of(&in);
    if (image_admit_values(&admission, err) != STATUS_OK ||
        image_expiry_read(request->expires_at, &in.expires_ns, err) != STATUS_OK) {
        return err->code;
    }
    static const struct change_kind change = {.step = "update", .write = update_write, .tell = updated};
    return change_start(call, &change, &in, sizeof in, err);
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_Images, ListImages, list_images),
    RPC_METHOD(Api_Images, GetImage, get_image),
    RPC_METHOD(Api_Images, UploadImage, upload_image),
    RPC_METHOD(Api_Images, CreateImage, image_create),
    RPC_METHOD(Api_Images, RefreshImage, image_refresh),
    RPC_METHOD(Api_Images, RefreshImages, images_refresh_all),
    RPC_METHOD(Api_Images, UpdateImage, update_image, .brief = true),
    RPC_METHOD(Api_Images, DeleteImage, image_delete),
    RPC_METHOD(Api_Images, ExportImage, export_image),
    RPC_METHOD(Api_Images, CreateImageSecret, image_secret_create),
    RPC_METHOD(Api_Images, SendImage, image_send),
    RPC_METHOD(Api_Images, ListImageAliases, alias_list),
    RPC_METHOD(Api_Images, GetImageAlias, alias_get),
    RPC_METHOD(Api_Images, CreateImageAlias, alias_create, .brief = true),
    RPC_METHOD(Api_Images, UpdateImageAlias, alias_update, .brief = true),
    RPC_METHOD(Api_Images, RenameImageAlias, alias_rename, .brief = true),
    RPC_METHOD(Api_Images, DeleteImageAlias, alias_delete, .brief = true),
};

static void bind(struct daemon *daemon)
{
    rpc_bind("covey.v1.Images", bindings, sizeof bindings / sizeof *bindings, NULL);
    image_copies_bind();
    image_create_register();
    image_refresh_register();
    image_secret_register();
    image_jobs_register();
}

const struct noun images_noun = {.bind = bind, .secure = images_secure};
