/* The sources of a new instance that have no original: nothing, an image of this cluster, and an image of another
 * server. */
#include "create.h"

#include "server/cluster/cluster.h"
#include "server/services/images/images.h"
#include "server/services/images/provide.h"
#include "server/services/instances/admission/requirements.h"
#include <string.h>

static int create_empty_root(struct transfer *transfer, const struct instance *instance,
                             const Covey__V1__InstanceSource *source, struct error *err)
{
    transfer_from_image(transfer, "");
    return transfer_run(transfer, err);
}

const struct instance_source source_none = {.trigger = "create", .fill = create_empty_root};

/* ---- an image of this cluster ---- */

int instance_fetch_image(struct op *op, const struct instance *instance, const char *fingerprint, struct error *err)
{
    return image_provide(op, instance->project, fingerprint, instance->member, err);
}

static int resolve_image(struct sql *sql, struct creation *creation, struct error *err)
{
    struct image_record image;
    if (image_find(sql, creation->project_id, creation->request->source, creation->arena, &image, err) != STATUS_OK ||
        creation_take_type(creation, image.type, "image", err) != STATUS_OK) {
        return (int)err->code;
    }
    creation->architecture = image.architecture;
    creation->base_image = arena_strdup(creation->arena, image.fingerprint);
    if (image.has_profiles) {
        creation->profile_ids = image.profile_ids;
        creation->profile_count = image.profile_count;
    }
    for (size_t i = 0; i < image.properties.count; i++) {
        const char *key = arena_printf(creation->arena, "image.%s", image.properties.items[i].key);
        if (strlen(key) <= SETTING_KEY_MAX) {
            settings_set(&creation->own.config, key, image.properties.items[i].value, creation->arena);
        }
    }
    return STATUS_OK;
}

static int fulfill_requirements(struct sql *sql, struct creation *creation, struct error *err)
{
    struct instance next = {.type = creation->type,
                            .profile_ids = creation->profile_ids,
                            .profile_count = creation->profile_count,
                            .own = creation->own};
    const int status = image_requirements_fulfill(sql, &next, creation->arena, err);
    creation->own = next.own;
    return status;
}

static int unpack_image(struct transfer *transfer, const struct instance *instance,
                        const Covey__V1__InstanceSource *source, struct error *err)
{
    const char *image = settings_get(&instance->own.config, "volatile.base_image");
    if (image != NULL && instance_fetch_image(transfer->op, instance, image, err) != STATUS_OK) {
        return (int)err->code;
    }
    transfer_from_image(transfer, image != NULL ? image : "");
    return transfer_run(transfer, err);
}

const struct instance_source source_image = {
    .trigger = "create", .resolve = resolve_image, .adjust = fulfill_requirements, .fill = unpack_image};

/* ---- an image of another server: it is cached on the member that is likely to get the instance ---- */

void instance_image_source(const Covey__V1__InstanceSource *from, Covey__V1__ImageSource *out)
{
    covey__v1__image_source__init(out);
    out->type = from->type;
    out->server = from->server;
    out->protocol = from->protocol;
    out->certificate = from->certificate;
    out->alias = from->alias;
    out->fingerprint = from->fingerprint;
    out->secret = from->secret;
    out->mode = from->mode;
    out->remote_project = from->project;
}

static int check_remote_image(const Covey__V1__InstanceSource *source, struct error *err)
{
    Covey__V1__ImageSource image;
    instance_image_source(source, &image);
    return image_source_check(&image, err);
}

struct late_creation {
    struct creation creation;
    struct op_spec op;
    const char *operation;
    int64_t inserted; /* by an earlier run */
};

static int read_inserted(struct sql *sql, void *ud, struct error *err)
{
    struct late_creation *in = ud;
    int64_t project = 0;
    if (project_id(sql, in->creation.project, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_get_int(sql, &in->inserted, err,
                       "SELECT count(*) FROM instances WHERE project_id = ?1 AND name = ?2 AND operation = ?3", "iss",
                       project, in->creation.name, in->operation);
}

static int write_instance(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct late_creation *in = ud;
    return creation_prepare(sql, &in->creation, in->operation, err);
}

/* The instance is admitted and placed again once the image is here. */
static int download_image(struct op *op, const Covey__V1__CreateInstanceRequest *request, struct error *err)
{
    Covey__V1__CreateInstanceRequest local = *request;
    Covey__V1__InstanceSource source = COVEY__V1__INSTANCE_SOURCE__INIT;
    Covey__V1__ImageSource image;
    char fingerprint[65];
    struct late_creation late = {.creation = {.arena = op_arena(op),
                                              .request = &local,
                                              .source = &source_image,
                                              .project = request->project,
                                              .clustered = daemon_clustered(the_daemon),
                                              .admin = true,
                                              .op = &late.op},
                                 .operation = op_uuid(op)};
    struct placement_query *place = &late.creation.place;
    snprintf(late.creation.name, sizeof late.creation.name, "%s", request->name);
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_inserted, &late, NULL, err);
    if (status != STATUS_OK || late.inserted > 0) {
        return status;
    }
    instance_image_source(request->source, &image);
    image.image_type = request->type;
    struct image_wish wish = {
        .project = request->project, .source = &image, .member = image_member(op_member(op)), .cached = true};
    if (image_bring(op, &wish, fingerprint, err) != STATUS_OK) {
        return error_prefix(err, "Failed creating instance from image");
    }
    source.type = "image";
    source.fingerprint = fingerprint;
    local.source = &source;
    if (creation_set_target(&late.creation, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (place->target == 0 && scriptlet_configured()) {
        place->named = op_member(op); /* the scriptlet chose it when the operation began */
    }
    creation_note_members(&late.creation);
    return op_write(op, "insert", write_instance, &late, NULL, err);
}

const struct instance_source source_remote_image = {
    .trigger = "create", .check = check_remote_image, .download = download_image, .fill = unpack_image};
