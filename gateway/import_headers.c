/* See import_headers.h. */
#include "import_headers.h"

#include "covey/v1/backup.pb-c.h"
#include <string.h>

#define CONFIG_HEADER GATEWAY_INCUS_PREFIX "config"
#define INCUS_DEVICES_HEADER GATEWAY_INCUS_PREFIX "devices"
#define LXD_DEVICES_HEADER GATEWAY_HEADER_PREFIX "devices"

enum { PAIRS_MAX = 256 }; /* more than an instance's devices, or a device's options */

static json_t *options_of(json_t *devices, const char *name)
{
    if (json_object_get(devices, name) == NULL) {
        json_object_set_new(devices, name, json_object());
    }
    return json_object_get(devices, name);
}

/* Incus joins KEY=VALUE or DEVICE,KEY=VALUE with spaces, so no value can contain one. */
static int read_words(struct request *r, const char *header, bool of_devices, json_t *out, struct error *err)
{
    const char *text = request_header(r, header);
    for (char *rest = text != NULL ? arena_strdup(&r->arena, text) : NULL; rest != NULL;) {
        char *value = strsep(&rest, " ");
        if (*value == '\0') {
            continue;
        }
        const char *word = arena_strdup(&r->arena, value);
        const char *device = of_devices ? strsep(&value, ",") : "";
        const char *key = strsep(&value, "=");
        if (value == NULL || str_empty(key) ||
            json_object_set_new(of_devices ? options_of(out, device) : out, key, json_string(value)) != 0) {
            return error_invalid(err, header, "The header %s must have words of the form %sKEY=VALUE, not \"%.64s\"",
                                 header, of_devices ? "DEVICE," : "", utf8_valid(word, strlen(word)) ? word : "");
        }
    }
    return STATUS_OK;
}

/* LXD sends a query string of device names, whose values are query strings of options. */
static int read_queries(struct request *r, const char *text, json_t *out, struct error *err)
{
    struct param *devices = arena_alloc(&r->arena, PAIRS_MAX * sizeof *devices);
    struct param *options = arena_alloc(&r->arena, PAIRS_MAX * sizeof *options);
    size_t device_count = 0;
    if (params_parse(&r->arena, text, devices, PAIRS_MAX, &device_count, err) != STATUS_OK) {
        return error_prefix(err, "The header " LXD_DEVICES_HEADER);
    }
    for (size_t i = 0; i < device_count; i++) {
        size_t count = 0;
        if (params_parse(&r->arena, devices[i].value, options, PAIRS_MAX, &count, err) != STATUS_OK) {
            return error_prefix(err, "The header " LXD_DEVICES_HEADER);
        }
        for (size_t k = 0; k < count; k++) {
            json_object_set_new(options_of(out, devices[i].name), options[k].name, json_string(options[k].value));
        }
    }
    return STATUS_OK;
}

static int read_headers(struct request *r, json_t *config, json_t *devices, struct error *err)
{
    if (read_words(r, CONFIG_HEADER, false, config, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (request_header(r, INCUS_DEVICES_HEADER) != NULL) {
        return read_words(r, INCUS_DEVICES_HEADER, true, devices, err);
    }
    const char *text = request_header(r, LXD_DEVICES_HEADER);
    return str_empty(text) ? STATUS_OK : read_queries(r, text, devices, err);
}

int import_headers_read(struct request *r, ProtobufCMessage *message, struct error *err)
{
    if (message->descriptor != &covey__v1__import_instance_request__descriptor) {
        return STATUS_OK;
    }
    json_t *config = json_object(), *devices = json_object();
    json_t *both = json_pack("{s:o, s:o}", "config", config, "devices", devices);
    int status = read_headers(r, config, devices, err);
    if (status == STATUS_OK && json_object_size(config) + json_object_size(devices) > 0) {
        ProtobufCMessage *overrides =
            codec_from_written(&covey__v1__import_overrides__descriptor, both, &r->arena, err);
        ((Covey__V1__ImportInstanceRequest *)message)->overrides = (Covey__V1__ImportOverrides *)overrides;
        status = overrides != NULL ? STATUS_OK : (int)err->code;
    }
    json_decref(both);
    return status;
}
