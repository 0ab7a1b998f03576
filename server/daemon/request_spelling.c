/* See request_spelling.h. */
#include "request_spelling.h"

#include "covey/v1/backup_target_settings.pb-c.h"
#include "covey/v1/profile.pb-c.h"
#include "google/protobuf/struct.pb-c.h"
#include "proto/rpc/call_request.h"
#include "proto/rpc/response_warnings.h"
#include "server/core/base/settings.h"
#include "server/model/devices/device_options.h"
#include "server/model/keys/cluster_group_keys.h"
#include "server/model/keys/spelling.h"
#include "server/model/networks/balancer_rules.h"
#include "server/model/networks/zone_keys.h"
#include "server/model/schedule.h"
#include <stdcountof.h>

/* The entries of all maps with the same types have the same layout. */
typedef Covey__V1__Device__OptionsEntry TextEntry;
typedef Covey__V1__Profile__DevicesEntry DeviceEntry;

static const struct {
    const char *service;
    const struct key_table *keys;
} tables[] = {
    {"covey.v1.Server", &server_keys},
    {"covey.v1.Cluster", &member_keys},
    {"covey.v1.ClusterGroups", &cluster_group_keys},
    {"covey.v1.Projects", &project_keys},
    {"covey.v1.Instances", &instance_keys},
    {"covey.v1.Profiles", &instance_keys},
    {"covey.v1.StoragePools", &pool_keys},
    {"covey.v1.StorageVolumes", &volume_keys},
    {"covey.v1.Networks", &network_keys},
    {"covey.v1.NetworkLoadBalancers", &balancer_keys},
    {"covey.v1.NetworkZones", &zone_keys},
};

static char *normalize_value(struct rpc_call *call, const struct key_table *keys, const char *key, const char *value)
{
    const char *spelled = spelling_normalize(keys, key, value, rpc_arena(call));
    const char *warning = schedule_warning(key, spelled, rpc_arena(call));
    if (warning != NULL) {
        rpc_warn(call, "%s", warning);
    }
    return (char *)spelled;
}

static void normalize_map(const struct key_table *keys, TextEntry **entries, size_t count, struct rpc_call *call)
{
    for (size_t i = 0; i < count && count <= SETTINGS_MAX; i++) { /* the handler refuses a larger map */
        entries[i]->value = normalize_value(call, keys, entries[i]->key, entries[i]->value);
    }
}

static void normalize_struct(const struct key_table *keys, Google__Protobuf__Struct *config, struct rpc_call *call)
{
    for (size_t i = 0; config != NULL && i < config->n_fields; i++) {
        Google__Protobuf__Value *value = config->fields[i]->value;
        if (value != NULL && value->kind_case == GOOGLE__PROTOBUF__VALUE__KIND_STRING_VALUE) {
            value->string_value = normalize_value(call, keys, config->fields[i]->key, value->string_value);
        }
    }
}

static void normalize_device(Covey__V1__Device *device, struct rpc_call *call)
{
    for (size_t i = 0; device != NULL && i < device->n_options; i++) {
        const TextEntry *option = device->options[i];
        const struct device_type *type = str_eq(option->key, "type") ? device_type_find(option->value) : NULL;
        if (type != NULL && type->options != NULL) {
            normalize_map(type->options, device->options, device->n_options, call);
            return;
        }
    }
}

static void normalize_message(const struct key_table *keys, ProtobufCMessage *request, struct rpc_call *call)
{
    const struct message_info *message = registry_message(request->descriptor);
    for (unsigned i = 0; i < request->descriptor->n_fields; i++) {
        const struct field_info *info = &message->fields[i];
        const ProtobufCFieldDescriptor *field = info->field;
        if (info->message == NULL || (!str_eq(field->name, "config") && !str_eq(field->name, "devices"))) {
            continue;
        }
        void *content = *(void **)((char *)request + field->offset);
        if (info->message->kind == MESSAGE_STRUCT) {
            normalize_struct(keys, content, call);
        } else if (info->is_map) {
            const ProtobufCFieldDescriptor *value = &info->message->descriptor->fields[1];
            const size_t count = codec_repeated_count(request, field->name);
            if (value->type == PROTOBUF_C_TYPE_STRING) {
                normalize_map(keys, content, count, call);
            }
            for (size_t j = 0; j < count && value->descriptor == &covey__v1__device__descriptor; j++) {
                normalize_device(((DeviceEntry **)content)[j]->value, call);
            }
        }
    }
}

/* The keys in the requests for backup targets lack their prefix. Their handlers normalize the values. */
static void check_target_keys(const char *target, TextEntry **entries, size_t count, struct rpc_call *call)
{
    for (size_t i = 0; i < count && count <= SETTINGS_MAX; i++) {
        const char *key = arena_printf(rpc_arena(call), "backups.target.%s.%s", target, entries[i]->key);
        normalize_value(call, &server_keys, key, entries[i]->value);
    }
}

void request_spelling_normalize(struct rpc_call *call)
{
    const struct method *method = rpc_call_method(call);
    ProtobufCMessage *request = method->write ? rpc_call_request(call) : NULL;
    for (size_t i = 0; request != NULL && i < countof(tables); i++) {
        if (str_eq(method->service, tables[i].service)) {
            normalize_message(tables[i].keys, request, call);
        }
    }
    if (request != NULL && request->descriptor == &covey__v1__create_backup_target_request__descriptor) {
        const Covey__V1__CreateBackupTargetRequest *create = (const Covey__V1__CreateBackupTargetRequest *)request;
        check_target_keys(create->name, (TextEntry **)create->config, create->n_config, call);
    } else if (request != NULL && request->descriptor == &covey__v1__update_backup_target_request__descriptor) {
        const Covey__V1__UpdateBackupTargetRequest *update = (const Covey__V1__UpdateBackupTargetRequest *)request;
        check_target_keys(update->name, (TextEntry **)update->config, update->n_config, call);
    }
}
