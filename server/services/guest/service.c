/* covey.internal.v1.Guests: what an instance can learn about itself. GetGuest and SetGuestState run on the leader,
 * and the other methods on the instance's member. */
#include "deferred_events.h"
#include "guest.h"
#include "server/cluster/noun.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include "server/model/keys/key_table.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/instance.h"
#include "server/services/instances/run/ready.h"
#include <stdcountof.h>
#include <string.h>

static bool is_enabled(const struct settings *config, const char *key)
{
    return key_bool(&instance_keys, key, settings_get(config, key));
}

static bool is_visible_key(const char *key)
{
    return str_prefix(key, "user.") || str_prefix(key, "cloud-init.");
}

/* Adds each NIC's MAC address. cloud-init identifies a NIC by it, because the interface may have another name than
 * the device. */
static void add_addresses(struct instance *instance, struct arena *arena)
{
    for (size_t i = 0; i < instance->expanded.devices.count; i++) {
        struct device_settings *device = &instance->expanded.devices.items[i];
        const char *key = arena_printf(arena, "volatile.%s.hwaddr", device->name);
        const char *address = settings_get(&instance->own.config, key);
        if (str_eq(settings_get(&device->options, "type"), "nic") && settings_get(&device->options, "hwaddr") == NULL &&
            address != NULL) {
            settings_set(&device->options, "hwaddr", address, arena);
        }
    }
}

static int get_guest(struct rpc_call *call, const Covey__Internal__V1__GuestName *request,
                     Covey__Internal__V1__Guest **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct instance *instance = NULL;
    struct settings visible = {0};
    if (instance_find(request->project, request->name, arena, &instance, NULL, err) != STATUS_OK) {
        return err->code;
    }
    const struct settings *config = &instance->expanded.config;
    if (!is_enabled(config, "security.devlxd")) {
        return error_set(err, STATUS_PERMISSION_DENIED, "not authorized");
    }
    for (size_t i = 0; i < config->count; i++) {
        if (is_visible_key(config->items[i].key)) {
            settings_set(&visible, config->items[i].key, config->items[i].value, arena);
        }
    }
    add_addresses(instance, arena);
    const char *id = settings_get(&instance->own.config, GUEST_ID_KEY);
    Covey__Internal__V1__Guest *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__guest__init(out);
    out->name = (char *)instance->name;
    out->type = (char *)instance_type_name(instance->type);
    out->location = daemon_clustered(the_daemon) ? (char *)instance->member_name : "none";
    out->instance_id = id != NULL ? (char *)id : (char *)instance->name;
    out->config =
        settings_to_map(&visible, &covey__internal__v1__guest__config_entry__descriptor, &out->n_config, arena);
    out->devices = devices_to_map(&instance->expanded.devices, &covey__internal__v1__guest__devices_entry__descriptor,
                                  &out->n_devices, arena);
    out->images = is_enabled(config, "security.devlxd.images");
    out->state = instance_is_ready(instance) ? "Ready" : "Started";
    *response = out;
    return STATUS_OK;
}

static int set_guest_state(struct rpc_call *call, const Covey__Internal__V1__SetGuestStateRequest *request,
                           Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (request->guest == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "guest.name is missing");
    }
    if (instance_find(request->guest->project, request->guest->name, rpc_arena(call), &instance, &spec, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    if (!is_enabled(&instance->expanded.config, "security.devlxd")) {
        return error_set(err, STATUS_PERMISSION_DENIED, "not authorized");
    }
    if (!str_eq(request->state, "Ready") && !str_eq(request->state, "Started")) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid state \"%.64s\": use \"Started\" or \"Ready\"",
                         request->state);
    }
    return instance_set_ready(call, instance, spec, str_eq(request->state, "Ready"), err);
}

static int watch_guest(struct rpc_call *call, const Covey__Internal__V1__WatchGuestRequest *request,
                       Covey__V1__Event **response, struct error *err, void *ud)
{
    if (request->guest == NULL || str_empty(request->guest->name)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "guest.name is missing");
    }
    return events_watch_guest(call, project_or_default(request->guest->project), request->guest->name, request->type,
                              err);
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Internal_Guests, FindGuest, find_guest),
    RPC_METHOD(Internal_Guests, GetGuest, get_guest),
    RPC_METHOD(Internal_Guests, SetGuestState, set_guest_state),
    RPC_METHOD(Internal_Guests, WatchGuest, watch_guest),
};

static void bind(struct daemon *daemon)
{
    deferred_events_register();
    rpc_bind("covey.internal.v1.Guests", bindings, countof(bindings), NULL);
}

const struct noun guest_noun = {.bind = bind};
