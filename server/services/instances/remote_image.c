/* Instances of images that other servers have: the image is fetched first, to the member that is likely to get the instance, and kept as a cached one. */
#include "create.h"

#include "server/services/images/images.h"
#include <string.h>

static void image_source(const Covey__V1__InstanceSource *from, Covey__V1__ImageSource *out)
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

int remote_image_check(const Covey__V1__InstanceSource *source, struct error *err)
{
    Covey__V1__ImageSource image;
    image_source(source, &image);
    return image_source_check(&image, err);
}

struct lookup {
    const Covey__V1__CreateInstanceRequest *request;
    const char *operation;
    int64_t count;
};

static int read_made(struct sql *sql, void *ud, struct error *err)
{
    struct lookup *in = ud;
    int64_t project = 0;
    const int status = project_id(sql, in->request->project, &project, err);
    return status == STATUS_OK
               ? sql_get_int(sql, &in->count, err,
                             "SELECT count(*) FROM instances WHERE project_id = ?1 AND name = ?2 AND operation = ?3",
                             "iss", project, in->request->name, in->operation)
               : status;
}

int remote_image_bring(struct op *op, const Covey__V1__CreateInstanceRequest *request,
                       Covey__V1__InstanceSource *source, bool *made, struct error *err)
{
    struct lookup lookup = {.request = request, .operation = op_uuid(op)};
    Covey__V1__ImageSource image;
    char fingerprint[65];
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_made, &lookup, NULL, err);
    *made = lookup.count > 0;
    if (status != STATUS_OK || *made) {
        return status;
    }
    image_source(request->source, &image);
    struct image_wish wish = {
        .project = request->project, .source = &image, .member = image_member(op_member(op)), .cached = true};
    status = image_bring(op, &wish, fingerprint, err);
    if (status != STATUS_OK) {
        return error_prefix(err, "Failed creating instance from image");
    }
    source->type = arena_strdup(op_arena(op), "image");
    source->fingerprint = arena_strdup(op_arena(op), fingerprint);
    return STATUS_OK;
}
