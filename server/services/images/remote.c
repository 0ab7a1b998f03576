/* Images of other servers. The leader chooses the member that downloads and holds the file
 * (server/agent/images/download.c); other members copy it from there. This runs in operations, and every step
 * can be repeated. */
#include "admission.h"
#include "holders.h"
#include "registry.h"
#include "routes.h"

#include "proto/core/hint.h"
#include "server/cluster/members.h"
#include "server/core/base/keys.h"
#include "server/core/base/names.h"
#include "server/core/base/project.h"
#include "server/model/instances/oci_rules.h"
#include <stdlib.h>
#include <string.h>

#define LOCK_NOUN "Image download"

/* ---- the other server ---- */

/* Incus calls the same protocol by its own name. */
static char *protocol_of(const Covey__V1__ImageSource *source)
{
    return str_empty(source->protocol) || str_eq(source->protocol, "incus") ? "lxd" : source->protocol;
}

int image_source_check(const Covey__V1__ImageSource *source, struct error *err)
{
    const bool url = strcmp(source->type, "url") == 0;
    const char *protocol = protocol_of(source), *server = url ? source->url : source->server;
    if (!str_empty(source->mode) && strcmp(source->mode, "pull") != 0) {
        return error_invalid(err, "source.mode", "Invalid mode \"%.64s\": an image from another server needs \"pull\"",
                             source->mode);
    }
    if (!instance_type_valid(source->image_type)) {
        return error_invalid_choice(err, "source.image_type", INSTANCE_TYPE_NAMES, "Invalid image type \"%.32s\"",
                                    source->image_type);
    }
    if (!str_prefix(server, "https://")) {
        return error_invalid(err, url ? "source.url" : "source.server",
                             url ? "Only https:// is supported for remote image import"
                                 : "Image servers must be https:// URLs");
    }
    if (!url && str_eq(protocol, OCI_PROTOCOL)) {
        return registry_check_source(source, err);
    }
    if (!url && strcmp(protocol, "lxd") != 0 && strcmp(protocol, "simplestreams") != 0) {
        return error_invalid_choice(err, "source.protocol", "lxd simplestreams oci", "Unsupported protocol: %.64s",
                                    protocol);
    }
    if (!url && str_empty(source->alias) && str_empty(source->fingerprint)) {
        return error_invalid(err, "source", "must specify one of alias or fingerprint for init from image");
    }
    return STATUS_OK;
}

static const char *name_of(const Covey__V1__ImageSource *source)
{
    return !str_empty(source->fingerprint) ? source->fingerprint : source->alias;
}

static char *copy_config(const struct view *view, const char *key, struct arena *arena)
{
    const char *value = view_config(view, key);
    return arena_strdup(arena, value != NULL ? value : "");
}

Covey__Internal__V1__RemoteServer *image_server(const Covey__V1__ImageSource *source, struct arena *arena)
{
    Covey__Internal__V1__RemoteServer *out = arena_alloc(arena, sizeof *out);
    const bool url = strcmp(source->type, "url") == 0;
    const struct view *view = view_get();
    covey__internal__v1__remote_server__init(out);
    out->url = url ? source->url : source->server;
    out->protocol = url ? "direct" : protocol_of(source);
    out->certificate = source->certificate;
    out->credentials = str_eq(out->protocol, OCI_PROTOCOL) ? source->secret : "";
    out->proxy = copy_config(view, "core.proxy_https", arena);
    out->proxy_ignore = copy_config(view, "core.proxy_ignore_hosts", arena);
    view_unref(view);
    return out;
}

int image_resolve(struct op *op, const char *project, const Covey__V1__ImageSource *source, uint64_t member,
                  Covey__Internal__V1__RemoteImage **out, struct error *err)
{
    char architecture[32];
    struct arena *arena = op_arena(op);
    Covey__Internal__V1__ResolveImageRequest request = COVEY__INTERNAL__V1__RESOLVE_IMAGE_REQUEST__INIT;
    request.server = image_server(source, arena);
    request.alias = (char *)(uintptr_t)name_of(source);
    request.project = source->remote_project;
    request.secret = source->secret;
    request.architecture = architecture;
    request.type = source->image_type;
    int status = project_setting(project, "images.default_architecture", architecture, sizeof architecture, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = agent_resolve_image(to_image_agent(op, member), &request, out, err);
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Failed getting remote image info");
}

/* ---- local images ---- */

struct local_lookup {
    const struct image_wish *wish;
    const char *fingerprint; /* NULL: search by the name that the image was downloaded by */
    char found[65];          /* "" if the project has no such image */
};

/* Finds the newest image that was downloaded by the same name and is updated automatically. */
static int read_cached(struct sql *sql, int64_t project, struct local_lookup *in, struct error *err)
{
    const Covey__V1__ImageSource *source = in->wish->source;
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT fingerprint FROM images JOIN images_source ON image_id = images.id WHERE project_id = ?1 AND "
                  "auto_update = 1 AND server = ?2"
                  " AND protocol = ?3 AND alias = ?4 AND type = ?5 ORDER BY creation_date DESC, images.id DESC LIMIT 1",
                  "isssi", project, source->server, protocol_of(source), name_of(source),
                  (int64_t)instance_type_of(source->image_type));
    while (sql_next(s)) {
        snprintf(in->found, sizeof in->found, "%s", sql_text(s, 0));
    }
    return sql_done(s, err);
}

static int read_local(struct sql *sql, void *ud, struct error *err)
{
    struct local_lookup *in = ud;
    int64_t project = 0, count = 0;
    in->found[0] = '\0';
    if (project_using(sql, in->wish->project, "features.images", &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->fingerprint == NULL) {
        return read_cached(sql, project, in, err);
    }
    const int status =
        sql_get_int(sql, &count, err, "SELECT count(*) FROM images WHERE project_id = ?1 AND fingerprint = ?2", "is",
                    project, in->fingerprint);
    if (status == STATUS_OK && count > 0) {
        snprintf(in->found, sizeof in->found, "%s", in->fingerprint);
    }
    return status;
}

static bool updates_cached(const char *project)
{
    char text[16];
    bool on = false;
    return project_setting(project, "images.auto_update_cached", text, sizeof text, ERROR_IGNORED) == STATUS_OK &&
           parse_bool(text, &on) == 0 && on;
}

bool image_keeps_up_to_date(const char *project)
{
    char text[24];
    int64_t hours = 0;
    return project_setting(project, "images.auto_update_interval", text, sizeof text, ERROR_IGNORED) == STATUS_OK &&
           parse_i64(text, 0, INT64_MAX, &hours) == 0 && hours > 0;
}

/* ---- the record ---- */

struct adoption {
    const struct image_wish *wish;
    const char *fingerprint;
    const Covey__V1__ImageUpdateSource *source;
};

/* The project already has the image. Applies the request's options to it, and keeps it even if it was only cached. */
static int adopt_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct adoption *in = ud;
    const Covey__V1__CreateImageRequest *options = in->wish->options;
    int64_t project = 0, image = 0;
    if (project_using(sql, in->wish->project, "features.images", &project, err) != STATUS_OK ||
        image_row_find(sql, project, in->fingerprint, false, &image, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (options == NULL) {
        return STATUS_OK;
    }
    const struct image_admission admission = image_admission_of(options);
    if (image_admit(sql, &admission, err) != STATUS_OK ||
        (options->profiles != NULL && image_store_profiles(sql, image, in->wish->project, admission.profiles,
                                                           admission.profile_count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (sql_exec(sql, err,
                 "UPDATE images SET cached = 0, public = public OR ?2, auto_update = auto_update OR ?3 WHERE id = ?1",
                 "ioo", image, options->public_, options->auto_update && in->source != NULL) != STATUS_OK) {
        return (int)err->code;
    }
    int status = image_store_source(sql, image, in->source, err);
    for (size_t i = 0; i < options->n_properties && status == STATUS_OK; i++) {
        status = image_store_property(sql, image, options->properties[i]->key, options->properties[i]->value, err);
    }
    for (size_t i = 0; i < options->n_aliases && status == STATUS_OK; i++) {
        const char *name = options->aliases[i]->name;
        int64_t own = 0; /* an earlier run may have created the alias */
        status = sql_get_int(sql, &own, err, "SELECT count(*) FROM images_aliases WHERE name = ?1 AND image_id = ?2",
                             "si", name, image);
        if (status == STATUS_OK && own == 0) {
            status = image_alias_insert(sql, project, image, name, options->aliases[i]->description, err);
        }
    }
    if (status != STATUS_OK) {
        return status;
    }
    return image_check_property_count(sql, image, err);
}

typedef Covey__Internal__V1__RegisterImageRequest__PropertiesEntry Property;

/* The caller has allocated space for it in `out->properties`. */
static void set_property(Covey__Internal__V1__RegisterImageRequest *out, char *key, char *value, struct arena *arena)
{
    for (size_t i = 0; i < out->n_properties; i++) {
        if (strcmp(out->properties[i]->key, key) == 0) {
            out->properties[i]->value = value;
            return;
        }
    }
    Property *entry = arena_alloc(arena, sizeof *entry);
    covey__internal__v1__register_image_request__properties_entry__init(entry);
    entry->key = key;
    entry->value = value;
    out->properties[out->n_properties++] = entry;
}

/* `told` is what the other server reported; `made` was read from the downloaded file. */
static int build_record(struct op *op, const struct image_wish *wish, const Covey__Internal__V1__ImageFacts *told,
                        const Covey__Internal__V1__ImageFacts *made, Covey__Internal__V1__RegisterImageRequest *out,
                        struct error *err)
{
    const Covey__V1__CreateImageRequest *options = wish->options;
    const Covey__Internal__V1__ImageFacts *from = told->n_properties > 0 ? told : made;
    covey__internal__v1__register_image_request__init(out);
    out->project = (char *)(uintptr_t)wish->project;
    out->fingerprint = made->fingerprint;
    out->size = made->size;
    out->type = made->type;
    out->architecture = made->architecture;
    out->filename = !str_empty(told->filename) ? told->filename : made->filename;
    if ((told->created_at <= 0 || image_expiry(told->created_at, &out->created_at, ERROR_IGNORED) != STATUS_OK) &&
        image_expiry(made->created_at, &out->created_at, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (image_expiry(told->expires_at, &out->expires_at, ERROR_IGNORED) != STATUS_OK) {
        out->expires_at = 0;
    }
    out->cached = wish->replaces != NULL ? wish->replaces->cached : wish->cached;
    out->replaces = wish->replaces != NULL ? wish->replaces->fingerprint : "";
    const size_t added = options != NULL ? options->n_properties : 0;
    out->properties = arena_alloc(op_arena(op), (made->n_properties + from->n_properties + added + 1) * sizeof(void *));
    for (size_t i = 0; i < made->n_properties && wish->pull != NULL; i++) { /* only the layers tell the user's IDs */
        set_property(out, made->properties[i]->key, made->properties[i]->value, op_arena(op));
    }
    out->pull = wish->pull;
    for (size_t i = 0; i < from->n_properties; i++) {
        set_property(out, from->properties[i]->key, from->properties[i]->value, op_arena(op));
    }
    if (options == NULL) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < added; i++) {
        set_property(out, options->properties[i]->key, options->properties[i]->value, op_arena(op));
    }
    out->public_ = options->public_;
    out->auto_update = options->auto_update;
    out->aliases = options->aliases;
    out->n_aliases = options->n_aliases;
    out->profiles = options->profiles;
    out->filename = !str_empty(options->filename) ? options->filename : out->filename;
    return STATUS_OK;
}

/* Returns what an update needs to resolve the name again, or NULL if the name is a fingerprint or works only once. */
static Covey__V1__ImageUpdateSource *update_source(const struct image_wish *wish, const char *fingerprint,
                                                   struct arena *arena)
{
    const Covey__V1__ImageSource *source = wish->source;
    const char *name = name_of(source);
    if (wish->pull != NULL ? strchr(name, '@') != NULL
                           : !str_empty(source->secret) || strcmp(source->type, "url") == 0 ||
                                 strncmp(name, fingerprint, strlen(name)) == 0) {
        return NULL;
    }
    Covey__V1__ImageUpdateSource *out = arena_alloc(arena, sizeof *out);
    covey__v1__image_update_source__init(out);
    out->server = source->server;
    out->protocol = protocol_of(source);
    out->certificate = source->certificate;
    out->alias = (char *)(uintptr_t)name;
    return out;
}

static const char *step_of(const struct image_wish *wish, const char *name, char out[32])
{
    snprintf(out, 32, "%s%s%.16s", name, wish->step != NULL ? "-" : "", wish->step != NULL ? wish->step : "");
    return out;
}

static int read_admitted(struct sql *sql, void *ud, struct error *err)
{
    return image_admit(sql, ud, err);
}

/* Uses what the other server reported, so that an image that would be refused is not downloaded. */
static int admit_download(const struct image_wish *wish, const Covey__Internal__V1__ImageFacts *told, struct error *err)
{
    struct image_admission admission = {.project = wish->project,
                                        .properties = (const void *)told->properties,
                                        .property_count = told->n_properties,
                                        .size = told->size,
                                        .replaces = wish->replaces != NULL ? wish->replaces->fingerprint : NULL,
                                        .is_cached = wish->cached};
    if (image_admit_values(&admission, err) != STATUS_OK) {
        return (int)err->code;
    }
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_admitted, &admission, NULL, err);
}

static int find_local(const struct image_wish *wish, const char *fingerprint, bool *found, struct error *err)
{
    struct local_lookup here = {.wish = wish, .fingerprint = fingerprint};
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_local, &here, NULL, err);
    *found = here.found[0] != '\0';
    return status;
}

/* Applies the request's options to the image that the project has. */
static int adopt_local(struct op *op, const struct image_wish *wish, const char *fingerprint, struct error *err)
{
    struct adoption adoption = {
        .wish = wish, .fingerprint = fingerprint, .source = update_source(wish, fingerprint, op_arena(op))};
    char step[32];
    op_set_metadata(op, "fingerprint", json_string(fingerprint));
    /* In an update, the caller transfers the options of the former image. */
    return wish->step != NULL ? STATUS_OK
                              : op_write(op, step_of(wish, "adopt", step), adopt_write, &adoption, NULL, err);
}

struct access_proof {
    const Covey__V1__ImageSource *source;
    const char *fingerprint;
    bool is_proven;
};

/* Any server can claim the fingerprint of another project's image. The stored file serves without a download only if
 * the image is public here, if the same server has supplied it, or if the request has a secret of this cluster for it.
 */
static int read_proof(struct sql *sql, void *ud, struct error *err)
{
    struct access_proof *in = ud;
    const bool has_secret = !str_empty(in->source->secret);
    struct sql_stmt *row =
        sql_query(sql,
                  "SELECT 1 FROM images LEFT JOIN images_source ON image_id = images.id"
                  " WHERE fingerprint = ?1 AND (public OR server = ?2)",
                  "ss", in->fingerprint, str_eq(in->source->type, "url") ? NULL : in->source->server);
    in->is_proven = sql_next(row);
    const int status = sql_done(row, err);
    if (status != STATUS_OK || in->is_proven || !has_secret) {
        return status;
    }
    return image_secret_check(sql, in->fingerprint, in->source->secret, &in->is_proven, err);
}

/* `holder` has the file already, or is 0. registry_find_file() has decided about the file of a registry's image. */
static int download_file(struct op *op, const struct image_wish *wish, const Covey__Internal__V1__RemoteImage *remote,
                         char *fingerprint, uint64_t holder, const Covey__Internal__V1__ImageFacts **made,
                         struct error *err)
{
    struct arena *arena = op_arena(op);
    const uint64_t member = holder != 0 ? holder : wish->member;
    struct access_proof proof = {.source = wish->source, .fingerprint = fingerprint};
    if (holder != 0 && wish->pull == NULL &&
        daemon_read(the_daemon, DB_LINEARIZABLE, read_proof, &proof, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__Internal__V1__DownloadImageRequest request = COVEY__INTERNAL__V1__DOWNLOAD_IMAGE_REQUEST__INIT;
    request.server = proof.is_proven ? NULL : image_server(wish->source, arena);
    request.unpacked_bytes_max = registry_unpacked_bytes_max();
    request.image = arena_memdup(arena, remote, sizeof *remote);
    request.image->facts = arena_memdup(arena, remote->facts, sizeof *remote->facts);
    request.image->facts->fingerprint = fingerprint;
    return image_produce(op, member, agent_download_image_stream(&request), "rootfs", remote->facts->size, made, err);
}

/* The caller holds the lock of this download. `fingerprint` changes if a registry's image gets its file. */
static int download_locked(struct op *op, const struct image_wish *wish, const Covey__Internal__V1__RemoteImage *remote,
                           char fingerprint[65], struct error *err)
{
    Covey__Internal__V1__RegisterImageRequest record;
    const Covey__Internal__V1__ImageFacts *made = NULL;
    char step[32];
    uint64_t holder = 0;
    int64_t records = 0;
    bool found = false;
    if (find_local(wish, fingerprint, &found, err) != STATUS_OK ||
        image_holder(fingerprint, &holder, &records, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (found && holder != 0) {
        return adopt_local(op, wish, fingerprint, err);
    }
    if ((!found && admit_download(wish, remote->facts, err) != STATUS_OK) ||
        download_file(op, wish, remote, fingerprint, holder, &made, err) != STATUS_OK ||
        build_record(op, wish, remote->facts, made, &record, err) != STATUS_OK) {
        return (int)err->code;
    }
    holder = holder != 0 ? holder : wish->member;
    snprintf(fingerprint, 65, "%s", made->fingerprint);
    if (find_local(wish, fingerprint, &found, err) != STATUS_OK ||
        (found && image_hold(fingerprint, holder, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (found) {
        images_defer_copies();
        return adopt_local(op, wish, fingerprint, err);
    }
    record.member = holder;
    record.source = update_source(wish, fingerprint, op_arena(op));
    record.auto_update =
        record.source != NULL && (wish->options != NULL ? record.auto_update : updates_cached(wish->project));
    return image_keep(op, step_of(wish, "record", step), &record, err);
}

int image_bring(struct op *op, const struct image_wish *wish, char fingerprint[65], struct error *err)
{
    struct local_lookup cached = {.wish = wish};
    Covey__Internal__V1__RemoteImage *remote = NULL;
    if (image_server_admit(wish->project, wish->source, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_eq(wish->source->protocol, OCI_PROTOCOL) && !str_eq(wish->source->type, "url")) {
        return registry_bring(op, wish, fingerprint, err);
    }
    if (wish->cached && str_empty(wish->source->secret) && image_keeps_up_to_date(wish->project)) {
        bool available = false;
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_local, &cached, NULL, err) != STATUS_OK ||
            image_is_available(cached.found, &available, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (available) {
            memcpy(fingerprint, cached.found, sizeof cached.found);
            return STATUS_OK;
        }
    }
    int status = image_resolve(op, wish->project, wish->source, wish->member, &remote, err);
    if (status != STATUS_OK) {
        return status;
    }
    return image_fetch(op, wish, remote, fingerprint, err);
}

int image_fetch(struct op *op, const struct image_wish *wish, const Covey__Internal__V1__RemoteImage *remote,
                char fingerprint[65], struct error *err)
{
    const char *claimed = remote->facts->fingerprint;
    int status = STATUS_OK;
    /* Operations that need the same image from the same server wait here. Any server can claim any fingerprint, so a
     * slow one must not delay the downloads from others. */
    const char *origin = arena_printf(op_arena(op), "%s %s %s", claimed, wish->source->server, wish->source->url);
    char lock[65];
    sha256_hex(origin, strlen(origin), lock);
    while ((status = name_lock(LOCK_NOUN, lock, err)) == STATUS_UNAVAILABLE && !op_cancelled(op) &&
           daemon_leads(the_daemon)) {
        *err = (struct error)ERROR_INIT;
    }
    if (status != STATUS_OK) {
        return status;
    }
    status = registry_find_file(wish, claimed, fingerprint, err);
    if (status == STATUS_OK) {
        status = download_locked(op, wish, remote, fingerprint, err);
    }
    name_unlock(LOCK_NOUN, lock);
    return status;
}
