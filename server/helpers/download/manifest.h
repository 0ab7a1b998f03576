/* Parses what an OCI registry sends: indexes, manifests, image configurations and challenges. The input is untrusted.
 * Pure. The caller releases each returned object; after an error there is none. */
#ifndef COVEY_SERVER_HELPERS_DOWNLOAD_MANIFEST_H
#define COVEY_SERVER_HELPERS_DOWNLOAD_MANIFEST_H

#include "server/model/instances/oci_rules.h"

enum { MANIFEST_BYTES_MAX = 4 << 20, MANIFEST_LAYERS_MAX = 512 };
#define LAYER_BYTES_MAX (INT64_C(64) << 30)

/* A descriptor is {"digest", "size"}. For an index, *out is {"manifest": descriptor}, for the first of `architectures`
 * that it has. For a manifest, *out is {"config": descriptor, "layers": [descriptor]}. */
int manifest_parse(const char *text, size_t length, const json_t *architectures, json_t **out, struct error *err);
/* Parses an image's configuration, and adds "diff_id" to each of its `layers`. *out has "architecture", "created_at",
 * "properties" and "runtime", which is the content of OCI_CONFIG_FILE without the user's IDs. */
int manifest_parse_config(const char *text, size_t length, json_t *layers, json_t **out, struct error *err);
/* Parses the value of WWW-Authenticate into its parameters and "scheme", whose names and scheme are in lower case. */
json_t *challenge_parse(const char *text);

#endif
