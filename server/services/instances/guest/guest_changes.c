/* Turns a configuration change into events for the container, and adds or removes its guest socket. On the leader. */
#include "guest_changes.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include "server/services/instances/instance.h"
#include <jansson.h>
#include <string.h>

static void emit_key_change(const char *project, const char *instance, const char *key, const char *before,
                            const char *after)
{
    before = before != NULL ? before : "";
    after = after != NULL ? after : "";
    if (str_prefix(key, "user.") && strcmp(before, after) != 0) {
        events_guest("config", project, instance,
                     json_pack("{s:s, s:s, s:s}", "key", key, "old_value", before, "value", after));
    }
}

json_t *guest_device_to_json(const struct device_settings *device)
{
    json_t *config = json_object();
    for (size_t i = 0; i < device->options.count; i++) {
        json_object_set_new(config, device->options.items[i].key, json_string(device->options.items[i].value));
    }
    return config;
}

void guest_devices_from_json(struct device_set *out, json_t *devices, struct arena *arena)
{
    const char *name = NULL, *key = NULL;
    json_t *options = NULL, *value = NULL;
    json_object_foreach(devices, name, options)
    {
        json_object_foreach(options, key, value)
        {
            settings_set(&devices_add(out, name, arena)->options, key, json_string_value(value), arena);
        }
    }
}

static void emit_device_change(const char *project, const char *instance, const char *action,
                               const struct device_settings *device)
{
    events_guest(
        "device", project, instance,
        json_pack("{s:s, s:s, s:o}", "action", action, "name", device->name, "config", guest_device_to_json(device)));
}

void guest_emit_keys(const char *project, const char *instance, const struct settings *old, const struct settings *now)
{
    for (size_t i = 0; i < now->count; i++) {
        emit_key_change(project, instance, now->items[i].key, settings_get(old, now->items[i].key),
                        now->items[i].value);
    }
    for (size_t i = 0; i < old->count; i++) {
        if (settings_get(now, old->items[i].key) == NULL) {
            emit_key_change(project, instance, old->items[i].key, old->items[i].value, NULL);
        }
    }
}

void guest_emit_devices(const char *project, const char *instance, const struct device_set *before,
                        const struct device_set *after)
{
    for (size_t i = 0; i < before->count; i++) {
        if (devices_find(after, before->items[i].name) == NULL) {
            emit_device_change(project, instance, "removed", &before->items[i]);
        }
    }
    static const char *const actions[] = {"updated", "added"};
    for (size_t action = 0; action < 2; action++) {
        for (size_t i = 0; i < after->count; i++) {
            const struct device_settings *device = &after->items[i];
            const struct device_settings *former = devices_find(before, device->name);
            bool added = former == NULL, wanted = added == (action == 1);
            if (wanted && (added || !settings_same(&former->options, &device->options))) {
                emit_device_change(project, instance, actions[action], device);
            }
        }
    }
}

size_t guest_text_bytes(const char *text)
{
    struct buf quoted = {0};
    buf_json_string(&quoted, text);
    const size_t bytes = quoted.len;
    buf_free(&quoted);
    return bytes;
}

/* Counts what `listed` has and `other` lacks or has differently. */
static size_t count_differences(const struct spec *listed, const struct spec *other)
{
    enum { OVERHEAD_BYTES = 200 }; /* of an event or an option */
    size_t bytes = 0;
    for (size_t i = 0; i < listed->config.count; i++) {
        const struct setting *one = &listed->config.items[i];
        if (str_prefix(one->key, "user.") && !str_eq(one->value, settings_get(&other->config, one->key))) {
            bytes += OVERHEAD_BYTES + guest_text_bytes(one->key) + guest_text_bytes(one->value);
        }
    }
    for (size_t i = 0; i < listed->devices.count; i++) {
        const struct settings *options = &listed->devices.items[i].options;
        const struct device_settings *twin = devices_find(&other->devices, listed->devices.items[i].name);
        const bool differs = twin == NULL || !settings_same(options, &twin->options);
        for (size_t k = 0; k < options->count && differs; k++) {
            bytes += OVERHEAD_BYTES + strlen(options->items[k].key) + guest_text_bytes(options->items[k].value);
        }
    }
    return bytes;
}

size_t guest_events_bytes(const struct spec *before, const struct spec *after)
{
    return count_differences(before, after) + count_differences(after, before);
}

void guest_follow_socket(const char *project, const char *instance)
{
    struct error err = ERROR_INIT;
    struct arena arena;
    struct instance *found = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    arena_init(&arena);
    int status = instance_find(project_or_default(project), instance, &arena, &found, &spec, &err);
    if (status == STATUS_OK && code_alive(instance_live_status(found, spec, &arena))) {
        status = agent_follow_guest_socket(to_agent(found->member, &arena, 0), spec, NULL, &err);
    }
    arena_clear(&arena);
    /* The instance may have been deleted since. */
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        log_warn("guest.socket", "instance=%s project=%s error=\"%s\"", instance, project, err.text);
    }
}
