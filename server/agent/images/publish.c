/* Creates an image from an instance or a snapshot. The helper packs and compresses the volume into a pipe, and the data
 * is stored and verified like an upload. Blocks until it is done or the call is cancelled. */
#include "images.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/worker.h"
#include "server/model/storage/compression.h"
#include <stdlib.h>
#include <unistd.h>

struct publishing {
    struct host *host;
    const Covey__Internal__V1__PublishImageRequest *request;
    struct rpc_call *call;
    struct host_image_upload *upload;
    struct compression how;
    char *scratch; /* for the converted disk of a machine; NULL for a container */
};

static json_t *helper_request(const struct publishing *in, const char *volume)
{
    const Covey__Internal__V1__PublishImageRequest *request = in->request;
    json_t *properties = json_object();
    for (size_t i = 0; i < request->n_properties; i++)
        json_object_set_new(properties, request->properties[i]->key, json_string(request->properties[i]->value));
    json_t *application = json_object();
    for (size_t i = 0; i < request->n_application; i++)
        json_object_set_new(application, request->application[i]->key, json_string(request->application[i]->value));
    char *scratch = xasprintf("%s/images", in->host->state_dir);
    json_t *compression = compression_json(&in->how, scratch);
    free(scratch);
    return json_pack("{s:s, s:I, s:o, s:s, s:o, s:I, s:I, s:o, s:s*}", "volume", volume, "size",
                     (json_int_t)in->host->map.size, "compression", compression, "architecture", request->architecture,
                     "properties", properties, "expires_at", (json_int_t)request->expires_at, "created_at",
                     (json_int_t)request->created_at, "application", application, "scratch", in->scratch);
}

/* Stores everything that the helper writes. */
static int store_packed_data(const struct publishing *in, int pipe, struct error *err)
{
    char *data = xmalloc(IMAGE_CHUNK_BYTES);
    struct images_progress progress = {0};
    int status = STATUS_OK;
    for (ssize_t n = 1; n > 0 && !status;) {
        n = images__read(in->call, pipe, data, IMAGE_CHUNK_BYTES, &progress, err);
        status = n < 0 ? (int)err->code : host_image_write(in->upload, HOST_IMAGE_METADATA, data, (size_t)n, err);
    }
    free(data);
    return status;
}

static int pack_volume(void *ud, const char *volume, struct error *err)
{
    const struct publishing *in = ud;
    struct worker worker;
    json_t *answer = NULL;
    int status = worker__start(&worker, in->host, "publish", helper_request(in, volume), true, err);
    if (status)
        return status;
    status = store_packed_data(in, worker.ours, err);
    if (status != STATUS_OK) {
        worker__cancel(&worker, 0);
    }
    int ended = worker__end(&worker, &answer, status ? ERROR_IGNORED : err); /* the first error is the cause */
    json_decref(answer);
    if (status != STATUS_OK) {
        return status;
    }
    return ended;
}

int images__publish(struct host *host, const Covey__Internal__V1__PublishImageRequest *request, struct rpc_call *call,
                    struct error *err)
{
    struct publishing in = {.host = host, .request = request, .call = call};
    struct host_image_info info;
    if (!request->volume)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Request has no volume");
    if (compression_read(request->compression, &in.how, err) != STATUS_OK ||
        host_image_begin(host, false, &in.upload, err) != STATUS_OK) {
        return (int)err->code;
    }
    in.scratch = request->volume->machine ? images__scratch_path(host) : NULL;
    int status = volumes__read(host, request->volume, pack_volume, &in, err);
    if (in.scratch != NULL) {
        unlink(in.scratch);
        free(in.scratch);
    }
    if (status) {
        host_image_abort(in.upload);
        return status;
    }
    status = host_image_finish(in.upload, NULL, &info, err);
    if (status)
        return status;
    status = images__tell_made(call, &info, err);
    host_image_info_free(&info);
    return status;
}
