/* See templates.h. An instance inherits metadata.yaml and the templates from its image. The helper reads, writes and
 * renders them. */
#include "templates.h"

#include "proto/core/cleanup.h"
#include "proto/core/passing.h"
#include "proto/rpc/codec.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/limit_margin.h"
#include "server/agent/storage/machine_volume.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/helper.h"
#include "server/helpers/machine/guest_commands.h"
#include "server/model/instances/instance_type.h"
#include "server/model/keys/mask_paths.h"
#include <errno.h>
#include <fcntl.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { DESCRIPTION_BYTES_MAX = 1 << 20, PENDING_BYTES_MAX = 64 };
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
    const char *type = instance_type_name(instance_type_of(spec->type));
    json_t *container = json_pack("{s:s, s:s, s:s, s:s, s:s}", "name", spec->name, "type", type, "architecture",
                                  spec->architecture, "ephemeral", spec->ephemeral ? "true" : "false", "privileged",
                                  config__bool(spec, "security.privileged") ? "true" : "false");
    return json_pack("{s:O, s:o, s:o, s:o}", "container", container, "instance", container, "config", config, "devices",
                     devices);
}

static json_t *volume_args(const struct host *host, const char *volume)
{
    return json_pack("{s:s, s:I}", "volume", volume, "size", (json_int_t)host->map.size);
}

static json_t *render_args(const struct host *host, const InstanceSpec *spec, const char *volume, json_t *triggers)
{
    json_t *in = volume_args(host, volume);
    json_array_append_new(triggers, json_string("start"));
    json_object_set_new(in, "triggers", triggers);
    json_object_set_new(in, "variables", template_variables(spec));
    return in;
}

/* Adds the trigger of this start to the pending ones, and appends all of them to `triggers`. A machine may stop before
 * its agent has run. */
static int update_pending(const char *volume, const char *trigger, json_t *triggers, struct error *err)
{
    static const char *const known[] = {"create ", "copy ", "rename "};
    char before[PENDING_BYTES_MAX + 1] = "";
    struct buf after = {0};
    int file = -1;
    if (machine_volume__open_file(volume, MACHINE_PENDING_TEMPLATES_NAME, &file, err) != STATUS_OK) {
        return (int)err->code;
    }
    bool done = pread(file, before, PENDING_BYTES_MAX, 0) >= 0;
    for (size_t i = 0; i < countof(known); i++) {
        json_t *name = json_stringn(known[i], strlen(known[i]) - 1);
        if (strstr(before, known[i]) != NULL || str_eq(json_string_value(name), trigger)) {
            buf_puts(&after, known[i]);
            json_array_append(triggers, name);
        }
        json_decref(name);
    }
    if (done && after.len > 0 && !str_eq(before, after.data)) {
        done = pwrite(file, after.data, after.len, 0) == (ssize_t)after.len && fsync(file) == 0;
    }
    const int status = done ? STATUS_OK : error_errno(err, errno, "Failed to record the templates' trigger");
    close(file);
    buf_free(&after);
    return status;
}

static int render_for_agent(struct host *host, const InstanceSpec *spec, const char *volume, const char *target,
                            struct error *err)
{
    json_t *triggers = json_array(), *answer = NULL;
    if (update_pending(volume, config__get(spec, TRIGGER), triggers, err) != STATUS_OK) {
        json_decref(triggers);
        return (int)err->code;
    }
    const bool pending = json_array_size(triggers) > 0;
    json_t *in = render_args(host, spec, volume, triggers);
    json_object_set_new(in, "return_files", json_true());
    if (host__helper(host, "templates", in, HELPER_START_MS_MAX, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (pending) {
        json_object_set_new(answer, "pending", json_sprintf("%s/rootfs/" MACHINE_PENDING_TEMPLATES_NAME, volume));
    }
    char *text = json_dumps(answer, JSON_COMPACT);
    const int status = file_write_passing(target, text, strlen(text), 0600, err);
    free(text);
    json_decref(answer);
    return status;
}

static int apply_to_machine(struct host *host, const InstanceSpec *spec, const char *volume, struct error *err)
{
    char *key = instances__key(spec->project, spec->name), *target = runtime_file(host, key, GUEST_TEMPLATES_FILE);
    unlink(target); /* of the last start */
    const int status = has_templates(volume) ? render_for_agent(host, spec, volume, target, err) : STATUS_OK;
    free(target);
    free(key);
    return status;
}

int templates__apply(struct host *host, const InstanceSpec *spec, const char *volume, struct volatile_key **keys,
                     size_t *key_count, struct error *err)
{
    const char *trigger = config__get(spec, TRIGGER);
    int status = STATUS_OK;
    if (instance_type_is_machine(spec->type)) {
        status = apply_to_machine(host, spec, volume, err);
    } else if (has_templates(volume)) {
        AUTO(limit_margin__end) struct limit_margin margin = {0};
        json_t *in = render_args(host, spec, volume, json_pack("[s*]", trigger));
        limit_margin__begin(&margin, host, volume, MARGIN_STOPPED, 0);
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
        AUTO(limit_margin__end) struct limit_margin margin = {0};
        json_t *in = volume_args(host, volume);
        json_object_update(in, more);
        if (answer == NULL) {
            limit_margin__begin(&margin, host, volume, MARGIN_IN_USE, 0);
        }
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

/* The map keys that the mask names, as pairs of field and key. */
static json_t *masked_keys(const Google__Protobuf__FieldMask *mask)
{
    static const char *const maps[] = {"properties", "templates"};
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    json_t *pairs = json_array();
    for (size_t i = 0; i < countof(maps); i++) {
        for (const char **key = mask_keys(mask, maps[i], &arena); *key != NULL; key++) {
            json_array_append_new(pairs, json_pack("[s, s]", maps[i], *key));
        }
    }
    return pairs;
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
    json_t *in = json_pack("{s:o, s:b, s:o, s:s}", "metadata", metadata, "patch", change->update_mask != NULL, "remove",
                           masked_keys(change->update_mask), "if_match", change->if_match);
    const int status = run_in_volume(host, request->spec, "describe-anew", in, NULL, err);
    if (status == STATUS_ABORTED) { /* helpers report no causes */
        err->cause = CAUSE_ETAG;
    }
    return status;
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
