/* Image files, for the rest of the agent: lookup, transfer between members and servers, and cleanup. Any thread;
 * blocks. */
#ifndef COVEY_SERVER_AGENT_IMAGES_IMAGES_H
#define COVEY_SERVER_AGENT_IMAGES_IMAGES_H

#include "image_files.h"
#include "proto/rpc/rpc.h"
#include <jansson.h>
#include <sys/types.h>

void images__init(struct host *host);
/* At startup: removes the remains of interrupted uploads. */
int images__clean(struct host *host, struct error *err);
void images__free(struct host *host);
void images__bind(struct host *host);

bool images__fingerprint_ok(const char *fingerprint);
/* Call this before recording an image in the database. Returns true if the image is here, and keeps it from being
 * removed as unknown. */
bool images__claim(struct host *host, const char *fingerprint);
/* Returns the paths of a stored image; *rootfs is "" for a unified image. The caller frees both. */
int images__paths(struct host *host, const char *fingerprint, char **image, char **rootfs, struct error *err);
/* Returns an unused path for a large temporary file, which the next startup would remove. The caller frees it. */
char *images__scratch_path(const struct host *host);
int images__pull(struct host *host, const Covey__Internal__V1__PullImageRequest *request, struct rpc_call *call,
                 struct error *err);
int images__fetch(struct host *host, const char *fingerprint, struct rpc_call *call, struct error *err);

/* ---- unrecorded.c ---- */

/* Marks the image files that are not among `known`, and removes those that were marked a day ago. */
int images__remove_unrecorded(struct host *host, char *const *known, size_t count, struct error *err);

/* ---- progress.c ---- */

struct images_progress {
    int64_t bytes, due_ms;
};
/* Reads from a helper's pipe and sends progress messages on the call, even while no data arrives. Returns 0 at the end,
 * or -1 with an error, which is CANCELLED if the call was cancelled. */
ssize_t images__read(struct rpc_call *call, int pipe, void *data, size_t size, struct images_progress *progress,
                     struct error *err);
/* Sends the last progress message, which describes the new image. */
int images__tell_made(struct rpc_call *call, const struct host_image_info *info, struct error *err);

/* ---- download.c, registry.c, publish.c ---- */

/* Returns the fields of a command of covey-download that say how to reach the server. */
json_t *images__server_request(const Covey__Internal__V1__RemoteServer *server);
int images__download_oci(struct host *host, const Covey__Internal__V1__DownloadImageRequest *request,
                         struct rpc_call *call, struct host_image_info *info, struct error *err);
int images__resolve(struct host *host, const Covey__Internal__V1__ResolveImageRequest *request, struct arena *arena,
                    Covey__Internal__V1__RemoteImage **out, struct error *err);
int images__download(struct host *host, const Covey__Internal__V1__DownloadImageRequest *request, struct rpc_call *call,
                     struct error *err);
int images__push(struct host *host, const Covey__Internal__V1__PushImageRequest *request, struct error *err);
int images__publish(struct host *host, const Covey__Internal__V1__PublishImageRequest *request, struct rpc_call *call,
                    struct error *err);

/* ---- metadata.c ---- */

/* Fills in the architecture, dates and properties from metadata.yaml as the helper parsed it. The architecture and the
 * creation date are required. */
int metadata__info(const json_t *metadata, struct host_image_info *out, struct error *err);

#endif
