/* Turns a configuration change into events for the container, and adds or removes its guest socket. On the leader. */
#include "guest_changes.h"
#include "instance.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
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

static void emit_device_change(const char *project, const char *instance, const char *action,
                               const struct device_settings *device)
{
    json_t *config = json_object();
    for (size_t i = 0; i < device->options.count; i++) {
        json_object_set_new(config, device->options.items[i].key, json_string(device->options.items[i].value));
    }
    events_guest("device", project, instance,
                 json_pack("{s:s, s:s, s:o}", "action", action, "name", device->name, "config", config));
}

void guest_tell_changes(const char *project, const char *instance, const struct spec *before, const struct spec *after)
{
    const struct settings *old = &before->config, *now = &after->config;
    for (size_t i = 0; i < now->count; i++) {
        emit_key_change(project, instance, now->items[i].key, settings_get(old, now->items[i].key),
                        now->items[i].value);
    }
    for (size_t i = 0; i < old->count; i++) {
        if (settings_get(now, old->items[i].key) == NULL) {
            emit_key_change(project, instance, old->items[i].key, old->items[i].value, NULL);
        }
    }
    for (size_t i = 0; i < before->devices.count; i++) {
        if (devices_find(&after->devices, before->devices.items[i].name) == NULL) {
            emit_device_change(project, instance, "removed", &before->devices.items[i]);
        }
    }
    static const char *const actions[] = {"updated", "added"};
    for (size_t action = 0; action < 2; action++) {
        for (size_t i = 0; i < after->devices.count; i++) {
            const struct device_settings *device = &after->devices.items[i];
            const struct device_settings *former = devices_find(&before->devices, device->name);
            bool added = former == NULL, wanted = added == (action == 1);
            if (wanted && (added || !settings_same(&former->options, &device->options))) {
                emit_device_change(project, instance, actions[action], device);
            }
        }
    }
}

void guest_follow_socket(const char *project, const char *instance)
{
    struct error err = ERROR_INIT;
    struct arena arena;
    struct instance *found = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    ProtobufCMessage *answer = NULL;
    arena_init(&arena);
    int status = instance_find(project_or_default(project), instance, &arena, &found, &spec, &err);
    if (status == STATUS_OK && code_alive(instance_live_status(found, spec, &arena))) {
        status = agent_call(the_daemon, found->member, "FollowGuestSocket", &spec->base, &answer, &arena, 0, &err);
    }
    arena_clear(&arena);
    /* The instance may have been deleted since, and an older member has no guest sockets. */
    if (status != STATUS_OK && status != STATUS_NOT_FOUND && status != STATUS_UNIMPLEMENTED) {
        log_warn("guest.socket", "instance=%s project=%s error=\"%s\"", instance, project, err.text);
    }
}
