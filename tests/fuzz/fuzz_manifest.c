/* What an OCI registry sends: indexes, manifests, image configurations and challenges. */
#include "fuzz.h"
#include "proto/core/json_text.h"
#include "server/helpers/download/download.h"
#include "server/helpers/download/manifest.h"

/* A digest becomes part of a URL and a file name, and the size limits a download. */
static void check_descriptor(const json_t *descriptor)
{
    const json_int_t size = json_integer_value(json_object_get(descriptor, "size"));
    must(oci_digest_valid(json_text(descriptor, "digest")) && size >= 0 && size <= LAYER_BYTES_MAX);
}

static void parse_manifest(const char *text, size_t length)
{
    json_t *architectures = json_pack("[s, s]", "x86_64", "armv7l"), *found = NULL;
    if (manifest_parse(text, length, architectures, &found, ERROR_IGNORED) == STATUS_OK) {
        const json_t *layers = json_object_get(found, "layers");
        check_descriptor(json_object_get(found, layers != NULL ? "config" : "manifest"));
        for (size_t i = 0; i < json_array_size(layers); i++) {
            check_descriptor(json_array_get(layers, i));
        }
    }
    json_decref(found);
    json_decref(architectures);
}

static void parse_config(const char *text, size_t length)
{
    json_t *layers = json_pack("[{}]"), *found = NULL;
    if (manifest_parse_config(text, length, layers, &found, ERROR_IGNORED) == STATUS_OK) {
        const json_t *process = json_object_get(json_object_get(found, "runtime"), "process");
        must(oci_digest_valid(json_text(json_array_get(layers, 0), "diff_id")) && *json_text(process, "cwd") == '/');
    }
    json_decref(found);
    json_decref(layers);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    char *line = xasprintf("%.*s", (int)len, len > 0 ? (const char *)data : "");
    parse_manifest((const char *)data, len);
    parse_config((const char *)data, len);
    json_decref(challenge_parse(line));
    free(line);
    return 0;
}
