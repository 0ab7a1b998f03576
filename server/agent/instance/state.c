/* What a running container uses: the helper's answer as the API's message. */
#include "instance.h"
#include "proto/core/proc.h"
#include "logs.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/application/application.h"
#include "server/agent/qemu/state/mobility.h"
#include "server/model/instances/instance_type.h"
#include <string.h>
#include <time.h>
#include <unistd.h>

static const char *text_of(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));
    return text ? text : "";
}

static int64_t number_of(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

static Covey__V1__NetworkAddress *address(const json_t *from, struct arena *arena)
{
    Covey__V1__NetworkAddress *out = arena_alloc(arena, sizeof(*out));
    covey__v1__network_address__init(out);
    out->family = arena_strdup(arena, text_of(from, "family"));
    out->address = arena_strdup(arena, text_of(from, "address"));
    out->netmask = arena_strdup(arena, text_of(from, "netmask"));
    out->scope = arena_strdup(arena, text_of(from, "scope"));
    return out;
}

static Covey__V1__NetworkState *interface(const json_t *from, struct arena *arena)
{
    Covey__V1__NetworkState *out = arena_alloc(arena, sizeof(*out));
    covey__v1__network_state__init(out);
    out->hwaddr = arena_strdup(arena, text_of(from, "hwaddr"));
    out->host_name = arena_strdup(arena, text_of(from, "host_name"));
    out->state = arena_strdup(arena, text_of(from, "state"));
    out->type = arena_strdup(arena, text_of(from, "type"));
    out->mtu = number_of(from, "mtu");
    Covey__V1__NetworkCounters *counters = arena_alloc(arena, sizeof(*counters));
    covey__v1__network_counters__init(counters);
    const json_t *c = json_object_get(from, "counters");
    counters->bytes_received = number_of(c, "bytes_received");
    counters->bytes_sent = number_of(c, "bytes_sent");
    counters->packets_received = number_of(c, "packets_received");
    counters->packets_sent = number_of(c, "packets_sent");
    counters->errors_received = number_of(c, "errors_received");
    counters->errors_sent = number_of(c, "errors_sent");
    counters->packets_dropped_outbound = number_of(c, "packets_dropped_outbound");
    counters->packets_dropped_inbound = number_of(c, "packets_dropped_inbound");
    out->counters = counters;
    const json_t *list = json_object_get(from, "addresses");
    out->addresses = arena_alloc(arena, (json_array_size(list) + 1) * sizeof(*out->addresses));
    for (size_t i = 0; i < json_array_size(list); i++)
        out->addresses[out->n_addresses++] = address(json_array_get(list, i), arena);
    return out;
}

static Covey__V1__NetworkStates *network(json_t *from, struct arena *arena)
{
    Covey__V1__NetworkStates *out = arena_alloc(arena, sizeof(*out));
    covey__v1__network_states__init(out);
    out->interfaces = arena_alloc(arena, (json_object_size(from) + 1) * sizeof(*out->interfaces));
    const char *name;
    json_t *one;
    json_object_foreach(from, name, one)
    {
        Covey__V1__NetworkStates__InterfacesEntry *entry = arena_alloc(arena, sizeof(*entry));
        covey__v1__network_states__interfaces_entry__init(entry);
        entry->key = arena_strdup(arena, name);
        entry->value = interface(one, arena);
        out->interfaces[out->n_interfaces++] = entry;
    }
    return out;
}

/* How much of its pool the root takes, where the driver can tell. */
static void disk(struct host *host, const InstanceSpec *spec, struct arena *arena, Covey__V1__InstanceState *out)
{
    int64_t used = spec->pool ? volumes__root_used(host, spec) : -1;
    if (used < 0)
        return;
    Covey__V1__InstanceState__DiskEntry *root = arena_alloc(arena, sizeof(*root));
    covey__v1__instance_state__disk_entry__init(root);
    root->key = arena_strdup(arena, "root");
    root->value = arena_alloc(arena, sizeof(*root->value));
    covey__v1__disk_state__init(root->value);
    root->value->usage = used;
    out->disk = arena_memdup(arena, &root, sizeof(root));
    out->n_disk = 1;
}

/* When a process started; NULL when it is gone. The kernel counts that in clock ticks since the boot. */
static Google__Protobuf__Timestamp *started_at(int64_t pid, struct arena *arena)
{
    const int64_t second_ns = 1000000000, tick_ns = second_ns / sysconf(_SC_CLK_TCK);
    struct proc_stat process;
    struct timespec up;
    if (!proc_read_stat(pid, &process) || clock_gettime(CLOCK_BOOTTIME, &up) < 0)
        return NULL;
    const int64_t boot_ticks = (time_unix_ns() - up.tv_sec * second_ns - up.tv_nsec) / tick_ns, ns = (boot_ticks + process.start_ticks) * tick_ns;
    Google__Protobuf__Timestamp *out = arena_alloc(arena, sizeof(*out));
    google__protobuf__timestamp__init(out);
    out->seconds = ns / second_ns;
    out->nanos = (int32_t)(ns % second_ns);
    return out;
}

int state__get(struct host *host, const InstanceSpec *spec, struct arena *arena, Covey__V1__InstanceState **out, struct error *err)
{
    int rc = instances__check_spec(spec, err);
    if (rc)
        return rc;
    int64_t pid = 0;
    int status = instances__status(host, spec, &pid);
    Covey__V1__InstanceState *state = arena_alloc(arena, sizeof(*state));
    covey__v1__instance_state__init(state);
    state->status_code = status;
    state->status = arena_strdup(arena, instance__status_name(status));
    state->memory = arena_alloc(arena, sizeof(*state->memory));
    covey__v1__memory_state__init(state->memory);
    state->cpu = arena_alloc(arena, sizeof(*state->cpu));
    covey__v1__cpu_state__init(state->cpu);
    if (pid > 0) {
        char *key = instances__key(spec->project, spec->name);
        json_t *answer = NULL;
        struct error asked = ERROR_INIT;
        rc = instances__runtime(host, key)->state(host, key, &answer, &asked);
        free(key);
        if (rc && instances__status(host, spec, NULL) == status) {
            *err = asked;
            return rc;
        }
        if (number_of(answer, "pid") > 0) {
            state->pid = number_of(answer, "pid");
            state->started_at = started_at(state->pid, arena);
            state->processes = number_of(answer, "processes");
            state->cpu->usage = number_of(answer, "cpu");
            state->memory->usage = number_of(answer, "memory");
            state->memory->usage_peak = number_of(answer, "memory_peak");
            state->memory->swap_usage = number_of(answer, "swap");
            state->memory->swap_usage_peak = number_of(answer, "swap_peak");
            state->network = network(json_object_get(answer, "network"), arena);
        }
        json_decref(answer);
    }
    health__describe_state(host, spec, arena, state);
    logs__add_exit_status(host, spec, state);
    const char *obstacle = instance_type_is_machine(spec->type) ? machine_obstacle(spec, MOBILITY_MOVE, arena) : NULL;
    state->live_migration_obstacle = (char *)(obstacle != NULL ? obstacle : "");
    disk(host, spec, arena, state);
    *out = state;
    return STATUS_OK;
}
