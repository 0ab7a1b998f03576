/* See templates.h. An instance inherits metadata.yaml and the templates from its image. The helper reads, writes and
 * renders them. */
#include "templates.h"

#include "proto/rpc/codec.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/helper.h"
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { DESCRIPTION_BYTES_MAX = 1 << 20 };
#define TRIGGER "volatile.apply_template"

/* Whether metadata.yaml contains the word "templates" at all, which saves most starts a process. The helper parses the
 * file. */
static bool has_templates(const char *volume)
{
    char *path = xasprintf("%s/metadata.yaml", volume), *text = xmalloc(DESCRIPTION_BYTES_MAX);
    struct stat st;
    int file = open(path, O_RDONLY | O_NONBLOCK | O_NOFOLLOW | O_CLOEXEC);
    bool regular = file >= 0 && fstat(file, &st) == 0 && S_ISREG(st.st_mode);
    ssize_t n = regular ? pread(file, text, DESCRIPTION_BYTES_MAX, 0) : 0;
    bool found = n > 0 && memmem(text, (size_t)n, "templates", strlen("templates")) != NULL;
    if (file >= 0) {
        close(file);
    }
    free(path);
    free(text);
    return found;
}

static json_t *template_variables(const InstanceSpec *spec)
{
    json_t *config = json_object(), *devices = json_object();
    for (size_t i = 0; i < spec->n_config; i++) {
        json_object_set_new(config, spec->config[i]->key, json_string(spec->config[i]->value));
    }
    for (size_t i = 0; i < spec->n_devices; i++) {
        const Covey__V1__Device *device = spec->devices[i]->value;
        json_t *options = json_object();
        for (size_t k = 0; k < device->n_options; k++) {
            json_object_set_new(options, device->options[k]->key, json_string(device->options[k]->value));
        }
        json_object_set_new(devices, spec->devices[i]->key, options);
    }
    json_t *container = json_pack("{s:s, s:s, s:s, s:s, s:s}", "name", spec->name, "type", "container", "architecture",
                                  spec->architecture, "ephemeral", spec->ephemeral ? "true" : "false", "privileged",
                                  config__bool(spec, "security.privileged") ? "true" : "false");
    return json_pack("{s:O, s:o, s:o, s:o}", "container", container, "instance", container, "config", config, "devices",
                     devices);
}

static json_t *volume_args(const struct host *host, const char *volume)
{
    return json_pack("{s:s, s:I}", "volume", volume, "size", (json_int_t)host->map.size);
}

int templates__apply(struct host *host, const InstanceSpec *spec, const char *volume, struct volatile_key **keys,
                     size_t *key_count, struct error *err)
{
    const char *trigger = config__get(spec, TRIGGER);
    int status = STATUS_OK;
    if (has_templates(volume)) {
        json_t *in = volume_args(host, volume), *triggers = json_array();
        if (trigger) {
            json_array_append_new(triggers, json_string(trigger));
        }
        json_array_append_new(triggers, json_string("start"));
        json_object_set_new(in, "triggers", triggers);
        json_object_set_new(in, "variables", template_variables(spec));
        status = host__helper(host, "templates", in, HELPER_START_MS_MAX, NULL, err);
    }
    if (status == STATUS_OK && trigger) { /* the trigger applies only once */
        *keys = xrealloc(*keys, (*key_count + 1) * sizeof(**keys));
        (*keys)[(*key_count)++] = (struct volatile_key){xstrdup(TRIGGER), xstrdup("")};
    }
    return status;
}

/* ---- requests of clients ---- */

static int run_in_volume(struct host *host, const InstanceSpec *spec, const char *command, json_t *more,
                         json_t **answer, struct error *err)
{
    char *volume = NULL;
    int status = instances__check_spec(spec, err);
    if (status == STATUS_OK) {
        status = volumes__root(host, spec, &volume, err);
    }
    if (status == STATUS_OK) {
        json_t *in = volume_args(host, volume);
        json_object_update(in, more);
        status = host__helper(host, command, in, HELPER_QUICK_MS_MAX, answer, err);
    }
    if (status == STATUS_OK && answer == NULL) { /* commands without a response change files */
        status = driver__keep_volume(volume, err);
    }
    json_decref(more);
    free(volume);
    return status;
}

int templates__get_metadata(struct host *host, const InstanceSpec *spec, struct arena *arena,
                            Covey__V1__GetInstanceMetadataResponse **out, struct error *err)
{
    json_t *answer = NULL;
    int status = run_in_volume(host, spec, "describe", json_object(), &answer, err);
    if (status == STATUS_OK) {
        const ProtobufCMessageDescriptor *type = &covey__v1__get_instance_metadata_response__descriptor;
        *out = (Covey__V1__GetInstanceMetadataResponse *)codec_from_json(type, answer, arena, err);
        status = *out ? STATUS_OK : (int)err->code;
    }
    if (status == STATUS_OK && *out) {
        (*out)->etag = arena_strdup(arena, json_string_value(json_object_get(answer, "etag")));
    }
    json_decref(answer);
    return status;
}

int templates__update_metadata(struct host *host, const Covey__Internal__V1__UpdateMetadataRequest *request,
                               struct error *err)
{
    const Covey__V1__UpdateInstanceMetadataRequest *change = request->change;
    struct buf text = {0};
    if (!change || !change->metadata) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "metadata is missing");
    }
    codec_to_json(&change->metadata->base, &text);
    json_t *all = json_loadb(text.data, text.len, 0, NULL),
           *metadata = change->update_mask ? json_object() : json_incref(all);
    for (size_t i = 0; change->update_mask && i < change->update_mask->n_paths; i++) {
        const char *name = change->update_mask->paths[i];
        json_object_set(metadata, name, json_object_get(all, name));
    }
    buf_free(&text);
    json_decref(all);
    json_t *in = json_pack("{s:o, s:b, s:s}", "metadata", metadata, "patch", change->update_mask != NULL, "if_match",
                           change->if_match);
    return run_in_volume(host, request->spec, "describe-anew", in, NULL, err);
}

int templates__list(struct host *host, const InstanceSpec *spec, struct arena *arena,
                    Covey__V1__ListInstanceTemplatesResponse **out, struct error *err)
{
    json_t *answer = NULL;
    int status = run_in_volume(host, spec, "template-list", json_object(), &answer, err);
    if (status == STATUS_OK) {
        const ProtobufCMessageDescriptor *type = &covey__v1__list_instance_templates_response__descriptor;
        *out = (Covey__V1__ListInstanceTemplatesResponse *)codec_from_json(type, answer, arena, err);
        status = *out ? STATUS_OK : (int)err->code;
    }
    json_decref(answer);
    return status;
}

int templates__read(struct host *host, const Covey__Internal__V1__TemplateRequest *request, struct arena *arena,
                    ProtobufCBinaryData *out, struct error *err)
{
    json_t *answer = NULL;
    int status =
        run_in_volume(host, request->spec, "template-read", json_pack("{s:s}", "name", request->name), &answer, err);
    uint8_t *data = NULL;
    if (status == STATUS_OK) {
        const char *text = json_string_value(json_object_get(answer, "data"));
        data = base64_decode(text ? text : "", &out->len);
        status = data ? STATUS_OK : error_set(err, STATUS_INTERNAL, "The helper returned invalid template data");
    }
    if (status == STATUS_OK) {
        out->data = arena_alloc(arena, out->len + 1);
        memcpy(out->data, data, out->len);
    }
    free(data);
    json_decref(answer);
    return status;
}

int templates__write(struct host *host, const Covey__Internal__V1__TemplateRequest *request, struct error *err)
{
    struct buf text = {0};
    buf_base64(&text, request->data.len ? (const void *)request->data.data : "", request->data.len);
    json_t *in = json_pack("{s:s, s:s}", "name", request->name, "data", text.data ? text.data : "");
    buf_free(&text);
    return run_in_volume(host, request->spec, "template-write", in, NULL, err);
}

int templates__remove(struct host *host, const Covey__Internal__V1__TemplateRequest *request, struct error *err)
{
    return run_in_volume(host, request->spec, "template-remove", json_pack("{s:s}", "name", request->name), NULL, err);
}
