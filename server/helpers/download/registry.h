/* Pulls from OCI registries. Each command has "server" and optionally "credentials" (USER:PASSWORD). Blocks. */
#ifndef COVEY_SERVER_HELPERS_DOWNLOAD_REGISTRY_H
#define COVEY_SERVER_HELPERS_DOWNLOAD_REGISTRY_H

#include "download.h"

/* Resolves "alias" like the other protocols. Instead of "files", *image has "oci": an object with "repository",
 * "layers", "runtime" (see manifest.h), and the image's "architecture", "created_at" and "properties". */
/* `in` may have "known", an earlier result for the same request, which is returned if the name has not moved. */
int registry_resolve(const json_t *in, json_t **image, struct error *err);
/* Passes the "layers" of "repository" to the sink, one after another. A layer is verified after its last byte, so the
 * data must not be used before this has succeeded. */
int registry_fetch(const json_t *in, web_sink sink, void *ud, struct error *err);
/* Returns the host of the API for the short name of a well-known registry, and otherwise `host`. Pure. */
const char *registry_api_host(const char *host);

#endif
