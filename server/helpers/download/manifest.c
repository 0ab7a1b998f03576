/* See manifest.h. */
#include "manifest.h"

#include "download.h"

#include "proto/core/json_text.h"
#include "proto/core/time_units.h"
#include <ctype.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { PROPERTY_BYTES_MAX = 4000, VOLUMES_MAX = 256 };

static int parse_object(const char *text, size_t length, const char *what, json_t **out, struct error *err)
{
    json_error_t why;
    *out = json_loadb(length > 0 ? text : "", length, JSON_REJECT_DUPLICATES, &why);
    if (json_is_object(*out)) {
        return STATUS_OK;
    }
    json_decref(*out);
    *out = NULL;
    return error_set(err, STATUS_INVALID_ARGUMENT, "The image's %s is not a valid JSON object", what);
}

/* ---- indexes and manifests ---- */

static int read_descriptor(const json_t *given, const char *what, int64_t bytes_max, json_t **out, struct error *err)
{
    const json_t *size = json_object_get(given, "size");
    if (!oci_digest_valid(json_text(given, "digest"))) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The image's %s has no valid SHA-256 digest", what);
    }
    if (!json_is_integer(size) || json_integer_value(size) < 0 || json_integer_value(size) > bytes_max) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The size of the image's %s must be from 0 to %lld bytes", what,
                         (long long)bytes_max);
    }
    *out = json_pack("{s:s, s:I}", "digest", json_text(given, "digest"), "size", json_integer_value(size));
    return STATUS_OK;
}

/* Returns covey's name of a platform's architecture, or NULL if it is not Linux or unknown. */
static const char *architecture_of(const json_t *platform)
{
    const char *name = json_text(platform, "architecture"), *variant = json_text(platform, "variant");
    if (str_eq(name, "arm")) {
        name = str_eq(variant, "v5") || str_eq(variant, "v6") ? "armv6l" : "armv7l";
    }
    const int id = architecture_id(str_eq(name, "386") ? "i686" : name);
    return id != 0 && str_eq(json_text(platform, "os"), "linux") ? architecture_name(id) : NULL;
}

/* Among the variants of an architecture, the lowest one runs on the most CPUs. */
static const json_t *find_platform(const json_t *manifests, const char *architecture)
{
    const json_t *best = NULL;
    for (size_t i = 0; i < json_array_size(manifests); i++) {
        const json_t *one = json_array_get(manifests, i), *platform = json_object_get(one, "platform");
        const char *name = architecture_of(platform);
        if (name != NULL && architecture_id(name) == architecture_id(architecture) &&
            (best == NULL ||
             strcmp(json_text(platform, "variant"), json_text(json_object_get(best, "platform"), "variant")) < 0)) {
            best = one;
        }
    }
    return best;
}

static int read_index(const json_t *manifests, const json_t *architectures, json_t *out, struct error *err)
{
    const json_t *found = NULL;
    json_t *descriptor = NULL;
    for (size_t i = 0; i < json_array_size(architectures) && found == NULL; i++) {
        found = find_platform(manifests, json_string_value(json_array_get(architectures, i)));
    }
    if (json_array_size(manifests) == 1 && json_object_get(json_array_get(manifests, 0), "platform") == NULL) {
        found = json_array_get(manifests, 0); /* its configuration names the platform */
    }
    if (found == NULL) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The image is not available for Linux on %s",
                         json_string_value(json_array_get(architectures, 0)));
    }
    const int status = read_descriptor(found, "manifest", MANIFEST_BYTES_MAX, &descriptor, err);
    json_object_set_new(out, "manifest", descriptor);
    return status;
}

static bool is_listed(const char *text, const char *const *list)
{
    while (*list != NULL && !str_eq(*list, text)) {
        list++;
    }
    return *list != NULL;
}

static int read_manifest(const json_t *manifest, json_t *out, struct error *err)
{
    static const char *const config_types[] = {"application/vnd.oci.image.config.v1+json",
                                               "application/vnd.docker.container.image.v1+json", NULL};
    static const char *const layer_types[] = {"application/vnd.oci.image.layer.v1.tar",
                                              "application/vnd.oci.image.layer.v1.tar+gzip",
                                              "application/vnd.oci.image.layer.v1.tar+zstd",
                                              "application/vnd.docker.image.rootfs.diff.tar",
                                              "application/vnd.docker.image.rootfs.diff.tar.gzip",
                                              "application/vnd.docker.image.rootfs.diff.tar.zstd",
                                              NULL};
    const json_t *config = json_object_get(manifest, "config"), *layers = json_object_get(manifest, "layers");
    json_t *descriptor = NULL, *list = json_array();
    json_object_set_new(out, "layers", list);
    if (!is_listed(json_text(config, "mediaType"), config_types)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "This is not a container image: its type is \"%.100s\"",
                         json_text(config, "mediaType"));
    }
    if (json_array_size(layers) > MANIFEST_LAYERS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The image has more than %d layers", MANIFEST_LAYERS_MAX);
    }
    if (read_descriptor(config, "configuration", MANIFEST_BYTES_MAX, &descriptor, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_set_new(out, "config", descriptor);
    for (size_t i = 0; i < json_array_size(layers); i++) {
        const json_t *layer = json_array_get(layers, i);
        if (!is_listed(json_text(layer, "mediaType"), layer_types)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Layer %zu of the image has the unsupported type \"%.100s\"",
                             i + 1, json_text(layer, "mediaType"));
        }
        if (read_descriptor(layer, "layer", LAYER_BYTES_MAX, &descriptor, err) != STATUS_OK) {
            return (int)err->code;
        }
        json_array_append_new(list, descriptor);
    }
    return STATUS_OK;
}

static int keep_if_valid(int status, json_t **out)
{
    if (status != STATUS_OK) {
        json_decref(*out);
        *out = NULL;
    }
    return status;
}

int manifest_parse(const char *text, size_t length, const json_t *architectures, json_t **out, struct error *err)
{
    json_t *given = NULL;
    *out = NULL;
    int status = parse_object(text, length, "manifest", &given, err);
    if (status != STATUS_OK) {
        return status;
    }
    const json_t *manifests = json_object_get(given, "manifests");
    *out = json_object();
    if (json_integer_value(json_object_get(given, "schemaVersion")) != 2) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The image's manifest must have schema version 2");
    } else if (manifests != NULL && json_object_get(given, "layers") != NULL) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The image's manifest has both manifests and layers");
    } else {
        status = manifests != NULL ? read_index(manifests, architectures, *out, err) : read_manifest(given, *out, err);
    }
    json_decref(given);
    return keep_if_valid(status, out);
}

/* ---- the configuration ---- */

/* Appends the strings of a list, which may be missing or null. */
static int add_strings(json_t *to, const json_t *object, const char *field, struct error *err)
{
    json_t *list = json_object_get(object, field);
    bool valid = list == NULL || json_is_null(list) || json_is_array(list);
    for (size_t i = 0; i < json_array_size(list) && valid; i++) {
        valid = json_is_string(json_array_get(list, i)) && json_array_append(to, json_array_get(list, i)) == 0;
    }
    return valid ? STATUS_OK
                 : error_set(err, STATUS_INVALID_ARGUMENT, "%s in the image's configuration must be a list of strings",
                             field);
}

/* Adds "healthcheck" with "command" and those of the keys healthcheck.* that the image sets. */
static int read_healthcheck(const json_t *given, json_t *own, struct error *err)
{
    static const char *const durations[][2] = {{"Interval", "interval"},
                                               {"Timeout", "timeout"},
                                               {"StartPeriod", "start_period"},
                                               {"StartInterval", "start_interval"}};
    json_t *command = json_array(), *check = json_pack("{s:o}", "command", command);
    const int status = add_strings(command, given, "Test", err);
    const char *kind = json_string_value(json_array_get(command, 0));
    const bool by_shell = str_eq(kind, "CMD-SHELL");
    if (json_array_size(command) > 1 && (by_shell || str_eq(kind, "CMD"))) {
        json_array_remove(command, 0);
        if (by_shell) {
            json_array_insert_new(command, 0, json_string("-c"));
            json_array_insert_new(command, 0, json_string("/bin/sh"));
        }
        json_object_set(own, "healthcheck", check);
    }
    for (size_t i = 0; i < countof(durations); i++) {
        const json_int_t ms = json_integer_value(json_object_get(given, durations[i][0])) / NS_PER_MS;
        json_object_set_new(check, durations[i][1], ms > 0 ? json_integer(ms) : NULL);
    }
    if (json_integer_value(json_object_get(given, "Retries")) > 0) {
        json_object_set(check, "retries", json_object_get(given, "Retries"));
    }
    json_decref(check);
    return status;
}

static int read_volumes(json_t *given, json_t *own, struct error *err)
{
    json_t *volumes = json_object();
    json_object_set_new(own, "volumes", volumes);
    if (json_object_size(given) > VOLUMES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The image has more than %d volumes", VOLUMES_MAX);
    }
    for (void *at = json_object_iter(given); at != NULL; at = json_object_iter_next(given, at)) {
        json_object_set_new(volumes, json_object_iter_key(at), json_string(""));
    }
    return STATUS_OK;
}

/* Takes `value`. Properties only inform, so a long one is replaced by a remark. */
static void set_property(json_t *properties, const char *key, char *value)
{
    if (*value != '\0') {
        json_object_set_new(properties, key,
                            json_string(strlen(value) <= PROPERTY_BYTES_MAX ? value : "(too long to be shown)"));
    }
    free(value);
}

static int read_process(const json_t *config, json_t *process, json_t *own, json_t *properties, struct error *err)
{
    json_t *args = json_object_get(process, "args");
    const char *directory = json_text(config, "WorkingDir");
    if (add_strings(args, config, "Entrypoint", err) != STATUS_OK) {
        return (int)err->code;
    }
    const size_t fixed = json_array_size(args);
    if (add_strings(args, config, "Cmd", err) != STATUS_OK ||
        add_strings(json_object_get(process, "env"), config, "Env", err) != STATUS_OK ||
        read_volumes(json_object_get(config, "Volumes"), own, err) != STATUS_OK ||
        read_healthcheck(json_object_get(config, "Healthcheck"), own, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_set_new(process, "cwd", json_sprintf("%s%s", *directory == '/' ? "" : "/", directory));
    json_object_set_new(own, "user", json_string(json_text(config, "User")));
    json_object_set_new(own, "cmd_count", json_integer((json_int_t)(json_array_size(args) - fixed)));
    set_property(properties, "oci.entrypoint", command_join(args, 0));
    set_property(properties, "oci.cmd", command_join(args, fixed));
    set_property(properties, "oci.cwd", xstrdup(json_text(process, "cwd")));
    set_property(properties, "oci.healthcheck",
                 command_join(json_object_get(json_object_get(own, "healthcheck"), "command"), 0));
    return STATUS_OK;
}

static int read_runtime(const json_t *config, json_t *out, struct error *err)
{
    const char *stop = json_text(config, "StopSignal");
    json_t *runtime =
        json_pack("{s:s, s:{s:b, s:[], s:[]}, s:{s:s}, s:[], s:{}, s:{}}", "ociVersion", "1.0.2", "process", "terminal",
                  true, "args", "env", "root", "path", "rootfs", "mounts", "annotations", "linux");
    json_t *own = json_object(), *annotations = json_object_get(runtime, "annotations");
    json_object_set_new(out, "runtime", runtime);
    int status =
        read_process(config, json_object_get(runtime, "process"), own, json_object_get(out, "properties"), err);
    char *text = json_dumps(own, JSON_COMPACT);
    json_object_set_new(annotations, OCI_OWN_ANNOTATION, json_string(text));
    json_object_set_new(annotations, OCI_STOP_SIGNAL_ANNOTATION, *stop != '\0' ? json_string(stop) : NULL);
    free(text);
    json_decref(own);
    if (status == STATUS_OK && *stop != '\0' && signal_parse(stop) == 0) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The image's StopSignal \"%.32s\" is not a signal", stop);
    }
    if (status == STATUS_OK && json_dumpb(runtime, NULL, 0, JSON_COMPACT) > OCI_CONFIG_BYTES_MAX / 2) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The image's command and environment exceed %d bytes",
                           OCI_CONFIG_BYTES_MAX / 2);
    }
    return status;
}

static int read_diff_ids(const json_t *ids, json_t *layers, struct error *err)
{
    bool valid = json_array_size(ids) == json_array_size(layers);
    for (size_t i = 0; i < json_array_size(ids) && valid; i++) {
        json_t *id = json_array_get(ids, i);
        valid = json_is_string(id) && oci_digest_valid(json_string_value(id));
        json_object_set(json_array_get(layers, i), "diff_id", id);
    }
    return valid ? STATUS_OK
                 : error_set(err, STATUS_INVALID_ARGUMENT,
                             "The image's configuration must have one SHA-256 digest for each layer");
}

int manifest_parse_config(const char *text, size_t length, json_t *layers, json_t **out, struct error *err)
{
    json_t *given = NULL;
    int64_t created = 0;
    int32_t nanos = 0;
    *out = NULL;
    int status = parse_object(text, length, "configuration", &given, err);
    if (status != STATUS_OK) {
        return status;
    }
    const char *architecture = architecture_of(given);
    if (time_parse_rfc3339_parts(json_text(given, "created"), &created, &nanos) != 0 || created <= 0 ||
        created > UINT32_MAX) {
        created = 1; /* reproducible images have no date, but every image of covey needs one */
    }
    if (architecture == NULL) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The image's platform \"%.32s/%.32s\" is not supported",
                           json_text(given, "os"), json_text(given, "architecture"));
    } else {
        *out = json_pack("{s:s, s:I, s:{s:s, s:s}}", "architecture", architecture, "created_at", (json_int_t)created,
                         "properties", "type", OCI_PROTOCOL, "architecture", architecture);
        status = read_diff_ids(json_object_get(json_object_get(given, "rootfs"), "diff_ids"), layers, err);
    }
    if (status == STATUS_OK) {
        status = read_runtime(json_object_get(given, "config"), *out, err);
    }
    json_decref(given);
    return keep_if_valid(status, out);
}

/* ---- challenges ---- */

static char *lower_case(const char *text, size_t length)
{
    char *out = xasprintf("%.*s", (int)length, text);
    for (char *c = out; *c != '\0'; c++) {
        *c = (char)tolower((unsigned char)*c);
    }
    return out;
}

/* Reads a token or a quoted string, and returns the rest of the text. */
static const char *read_parameter(const char *at, struct buf *value)
{
    if (*at != '"') {
        buf_add(value, at, strcspn(at, ", "));
        return at + value->len;
    }
    for (at++; *at != '\0' && *at != '"'; at++) {
        at += *at == '\\' && at[1] != '\0';
        buf_add(value, at, 1);
    }
    return at + (*at == '"');
}

json_t *challenge_parse(const char *text)
{
    json_t *out = json_object();
    char *scheme = lower_case(text, strcspn(text, " "));
    for (const char *at = text + strlen(scheme);;) {
        struct buf value = {0};
        at += strspn(at, ", ");
        const size_t length = strcspn(at, "=, ");
        if (at[length] != '=') {
            break;
        }
        char *name = lower_case(at, length);
        at = read_parameter(at + length + 1, &value);
        json_object_set_new(out, name, json_string(value.len > 0 ? value.data : ""));
        free(name);
        buf_free(&value);
    }
    json_object_set_new(out, "scheme", json_string(scheme));
    free(scheme);
    return out;
}
