/* Downloads an image from an OCI registry. covey-download verifies the layers, which are collected in a file without a
 * name. covey-archive then makes an ordinary image of them. Blocks until it is done or the call is cancelled. */
#include "download.h"
#include "images.h"
#include "server/agent/system/files.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/worker.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

struct pull {
    struct host *host;
    struct rpc_call *call;
    const Covey__Internal__V1__DownloadImageRequest *request;
    json_t *plan;
    const char *directory;
    int layers;
    int64_t unchecked;
    struct images_progress progress;
    struct host_image_upload *upload; /* NULL while the layers are downloaded */
};

static int store(struct pull *pull, const void *data, size_t len, struct error *err)
{
    if (pull->upload != NULL) {
        pull->progress.bytes -= (int64_t)len; /* the progress is that of the download */
        return host_image_write(pull->upload, HOST_IMAGE_METADATA, data, len, err);
    }
    if (host__check_space(pull->layers, &pull->unchecked, len, "the image", err) != STATUS_OK) {
        return (int)err->code;
    }
    return worker__write(pull->layers, data, len) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to store a layer");
}

/* Stores what the helper writes, and ends it. An error on this side is the cause of the helper's broken pipe. */
static int store_output(struct pull *pull, struct worker *worker, struct error *err)
{
    char *data = xmalloc(IMAGE_CHUNK_BYTES);
    json_t *answer = NULL;
    int status = STATUS_OK;
    for (ssize_t count = 1; count > 0 && status == STATUS_OK;) {
        count = images__read(pull->call, worker->ours, data, IMAGE_CHUNK_BYTES, &pull->progress, err);
        status = count >= 0 ? store(pull, data, (size_t)count, err) : (int)err->code;
    }
    free(data);
    const bool stored = status == STATUS_OK;
    if (!stored) {
        worker__cancel(worker, 0);
    }
    const int ended = worker__end(worker, &answer, stored ? err : ERROR_IGNORED);
    json_decref(answer);
    return stored ? ended : status;
}

static int download_layers(struct pull *pull, struct error *err)
{
    struct worker worker;
    json_t *command = images__server_request(pull->request->server);
    json_object_set(command, "repository", json_object_get(pull->plan, "repository"));
    json_object_set(command, "layers", json_object_get(pull->plan, "layers"));
    if (worker__start_program(&worker, host_run_downloader, pull->host, "fetch-layers", command, true, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return store_output(pull, &worker, err);
}

static int flatten_layers(struct pull *pull, struct host_image_info *info, struct error *err)
{
    struct worker worker;
    if (host_image_begin(pull->host, false, &pull->upload, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *command = json_pack("{s:O, s:o, s:s, s:I}", "plan", pull->plan, "layers",
                                json_sprintf("/proc/%d/fd/%d", getpid(), pull->layers), "scratch", pull->directory,
                                "bytes_max", (json_int_t)pull->request->unpacked_bytes_max);
    if (worker__start(&worker, pull->host, "flatten", command, true, err) != STATUS_OK ||
        store_output(pull, &worker, err) != STATUS_OK) {
        host_image_abort(pull->upload);
        return (int)err->code;
    }
    return host_image_finish(pull->upload, NULL, info, err);
}

int images__download_oci(struct host *host, const Covey__Internal__V1__DownloadImageRequest *request,
                         struct rpc_call *call, struct host_image_info *info, struct error *err)
{
    const char *fingerprint = request->image->facts->fingerprint;
    struct pull pull = {.host = host,
                        .call = call,
                        .request = request,
                        .directory = arena_printf(rpc_arena(call), "%s/images", host->state_dir)};
    if (images__claim(host, fingerprint)) {
        return host_image_read_info(host, fingerprint, info, err);
    }
    pull.layers = open(pull.directory, O_TMPFILE | O_RDWR | O_CLOEXEC, 0600);
    if (pull.layers < 0) {
        return error_errno(err, errno, "Failed to create a temporary file for the image");
    }
    pull.plan = json_loads(request->image->oci, 0, NULL);
    int status = download_layers(&pull, err);
    if (status == STATUS_OK) {
        status = flatten_layers(&pull, info, err);
    }
    json_decref(pull.plan);
    close(pull.layers);
    return status;
}
