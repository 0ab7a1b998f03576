/* Images of instances and snapshots of this host: the helper packs and compresses the volume beside a pipe, what comes is received like an upload, and
 * checked like one. Thread: the call's; blocks as long as that takes, or until the call is cancelled. */
#include "server/model/compression.h"
#include "server/agent/host_private.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/worker.h"
#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <unistd.h>

typedef Covey__Internal__V1__ImageProgress Progress;
typedef Covey__Internal__V1__ImageFacts Facts;
typedef Covey__Internal__V1__ImageFacts__PropertiesEntry Property;

static int tell_progress(struct rpc_call *call, int64_t bytes, int64_t *due_ms, struct error *err)
{
    Progress progress = COVEY__INTERNAL__V1__IMAGE_PROGRESS__INIT;
    int64_t now = time_mono_ms();
    if (rpc_call_cancelled(call))
        return error_set(err, STATUS_CANCELLED, "The image was given up");
    if (now < *due_ms)
        return STATUS_OK;
    *due_ms = now + IMAGE_PROGRESS_MS;
    progress.bytes = bytes;
    return rpc_send(call, &progress.base, err);
}

ssize_t images__read(struct rpc_call *call, int pipe, void *data, size_t size, struct images_progress *progress,
                     struct error *err)
{
    for (;;) {
        struct pollfd ready = {pipe, POLLIN, 0};
        int count = poll(&ready, 1, IMAGE_PROGRESS_MS);
        if (tell_progress(call, progress->bytes, &progress->due_ms, err))
            return -1;
        ssize_t n = count > 0 ? read(pipe, data, size) : -1;
        if (n >= 0) {
            progress->bytes += n;
            return n;
        }
        if (count != 0 && errno != EINTR) {
            error_errno(err, errno, "Failed to read the image");
            return -1;
        }
    }
}

int images__tell_made(struct rpc_call *call, const struct host_image_info *info, struct error *err)
{
    struct arena *arena = rpc_arena(call);
    Progress progress = COVEY__INTERNAL__V1__IMAGE_PROGRESS__INIT;
    Facts facts = COVEY__INTERNAL__V1__IMAGE_FACTS__INIT;
    facts.fingerprint = (char *)(uintptr_t)info->fingerprint;
    facts.size = info->size;
    facts.architecture = info->architecture;
    facts.filename = info->filename;
    facts.created_at = info->creation_date;
    facts.expires_at = info->expiry_date;
    facts.properties = arena_alloc(arena, (info->property_count + 1) * sizeof(void *));
    for (size_t i = 0; i < info->property_count; i++) {
        Property *property = arena_alloc(arena, sizeof(*property));
        covey__internal__v1__image_facts__properties_entry__init(property);
        property->key = info->properties[i].key;
        property->value = info->properties[i].value;
        facts.properties[facts.n_properties++] = property;
    }
    progress.bytes = info->size;
    progress.made = &facts;
    return rpc_send(call, &progress.base, err);
}

struct publishing {
    struct host *host;
    const Covey__Internal__V1__PublishImageRequest *request;
    struct rpc_call *call;
    struct host_image_upload *upload;
    struct compression how;
};

static json_t *helper_request(const struct publishing *in, const char *volume)
{
    const Covey__Internal__V1__PublishImageRequest *request = in->request;
    json_t *properties = json_object();
    for (size_t i = 0; i < request->n_properties; i++)
        json_object_set_new(properties, request->properties[i]->key, json_string(request->properties[i]->value));
    char *scratch = xasprintf("%s/images", in->host->state_dir);
    json_t *compression = compression_json(&in->how, scratch);
    free(scratch);
    return json_pack("{s:s, s:I, s:o, s:s, s:o, s:I}", "volume", volume, "size", (json_int_t)in->host->map.size,
                     "compression", compression, "architecture", request->architecture, "properties", properties,
                     "expires_at", (json_int_t)request->expires_at);
}

/* Everything that comes from the helper. */
static int take(const struct publishing *in, int pipe, struct error *err)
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

static int pack(void *ud, const char *volume, struct error *err)
{
    const struct publishing *in = ud;
    struct worker worker;
    json_t *answer = NULL;
    int status = worker__start(&worker, in->host, "publish", helper_request(in, volume), true, err);
    if (status)
        return status;
    status = take(in, worker.ours, err);
    int ended = worker__end(&worker, &answer, status ? ERROR_IGNORED : err); /* what broke first tells why */
    json_decref(answer);
    return status ? status : ended;
}

int images__publish(struct host *host, const Covey__Internal__V1__PublishImageRequest *request, struct rpc_call *call,
                    struct error *err)
{
    struct publishing in = {.host = host, .request = request, .call = call};
    struct host_image_info info;
    if (!request->volume)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Request has no volume");
    int status = compression_read(request->compression, &in.how, err);
    status = status ? status : host_image_begin(host, false, &in.upload, err);
    if (status)
        return status;
    status = volumes__read(host, request->volume, pack, &in, err);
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
