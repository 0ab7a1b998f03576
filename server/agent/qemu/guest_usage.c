/* The state, the sockets and the metrics of a machine, from its agent if it has one. See guest.h. */
#include "guest.h"

#include "guest_nics.h"
#include "machine.h"
#include "qemu_runtime.h"
#include "server/agent/registry/registry.h"
#include "server/helpers/machine/guest_commands.h"
#include "server/model/instances/metrics.h"
#include <stdcountof.h>
#include <stdlib.h>

enum { METRICS_MS_MAX = 2000, LABELS_MAX = 3, COLUMNS_MAX = 8 };

/* Returns NULL if the agent does not answer. */
static json_t *query(const struct host *host, const char *key, const char *command, int64_t timeout_ms)
{
    json_t *answer = NULL;
    qemu__call(host, key, json_pack("{s:s}", "command", command), -1, timeout_ms, &answer, ERROR_IGNORED);
    return answer;
}

int guest_agent__state(struct host *host, const char *key, json_t **out, struct error *err)
{
    if (machine__host_state(host, key, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *state = query(host, key, GUEST_COMMAND_STATE, GUEST_STATE_MS_MAX + METRICS_MS_MAX);
    if (state != NULL) {
        guest_nics__add_host_names(host, key, json_object_get(state, "network"));
        json_object_update_new(*out, state);
    } else {
        json_object_set_new(*out, "network", guest_nics__describe(host, key));
    }
    return STATUS_OK;
}

/* ---- sockets ---- */

static json_t *list_ports(struct port_array ports)
{
    json_t *list = json_array();
    for (size_t i = 0; i < ports.count; i++) {
        json_array_append_new(list, json_integer(ports.items[i]));
    }
    return list;
}

int guest_agent__read_sockets(struct host *host, const char *key, const struct socket_query *query,
                              struct socket_states *out, struct error *err)
{
    json_t *answer = NULL;
    json_t *request = json_pack("{s:s, s:{s:s, s:o, s:o}}", "command", GUEST_COMMAND_SOCKETS, "query", "address",
                                query->address, "tcp", list_ports(query->tcp), "udp", list_ports(query->udp));
    const int status = qemu__call(host, key, request, -1, GUEST_SOCKETS_MS_MAX, &answer, err);
    *out = (struct socket_states){.listens = json_is_true(json_object_get(answer, "listens")),
                                  .has_connections = !json_is_true(json_object_get(answer, "idle"))};
    json_decref(answer);
    return status;
}

/* ---- metrics ---- */

struct metrics_target {
    const struct metrics_owner *owner;
    struct metrics *out;
};

static const char *text_at(const json_t *row, size_t column)
{
    return json_string_value(json_array_get(row, column));
}

static uint64_t number_at(const json_t *row, size_t column)
{
    return (uint64_t)json_integer_value(json_array_get(row, column));
}

static void add_cpus(const struct metrics_target *to, const json_t *rows)
{
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const json_t *row = json_array_get(rows, i);
        const char *const labels[] = {"cpu", text_at(row, 0), "mode", text_at(row, 1), NULL};
        metrics_add_time(to->out, to->owner, labels, number_at(row, 2));
    }
}

static void add_memory(const struct metrics_target *to, const json_t *rows)
{
    static const char *const names[FAMILIES] = {
        [MEMORY_ACTIVE_ANON] = "Active(anon)",
        [MEMORY_ACTIVE_FILE] = "Active(file)",
        [MEMORY_ACTIVE] = "Active",
        [MEMORY_CACHED] = "Cached",
        [MEMORY_DIRTY] = "Dirty",
        [MEMORY_INACTIVE_ANON] = "Inactive(anon)",
        [MEMORY_INACTIVE_FILE] = "Inactive(file)",
        [MEMORY_INACTIVE] = "Inactive",
        [MEMORY_MAPPED] = "Mapped",
        [MEMORY_AVAILABLE] = "MemAvailable",
        [MEMORY_FREE] = "MemFree",
        [MEMORY_TOTAL] = "MemTotal",
        [MEMORY_RSS] = "AnonPages",
        [MEMORY_SHMEM] = "Shmem",
        [MEMORY_SWAP] = "SwapUsed",
        [MEMORY_UNEVICTABLE] = "Unevictable",
        [MEMORY_WRITEBACK] = "Writeback",
    };
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const json_t *row = json_array_get(rows, i);
        for (enum family family = 0; family < FAMILIES; family++) {
            if (names[family] != NULL && str_eq(names[family], text_at(row, 0))) {
                metrics_add(to->out, to->owner, family, NULL, number_at(row, 1));
            }
        }
    }
}

/* The tables of SERVICE_METRICS in which each number is one sample. */
static const struct metrics_table {
    const char *name;
    const char *labels[LABELS_MAX + 1];
    size_t column_count;
    enum family columns[COLUMNS_MAX];
} tables[] = {
    {"disk", {"device"}, 4, {DISK_READ_BYTES, DISK_READS, DISK_WRITTEN_BYTES, DISK_WRITES}},
    {"filesystem", {"device", "fstype", "mountpoint"}, 3, {FILESYSTEM_AVAIL, FILESYSTEM_FREE, FILESYSTEM_SIZE}},
    {"network",
     {"device"},
     8,
     {NETWORK_RECEIVE_BYTES, NETWORK_RECEIVE_PACKETS, NETWORK_RECEIVE_ERRORS, NETWORK_RECEIVE_DROP,
      NETWORK_TRANSMIT_BYTES, NETWORK_TRANSMIT_PACKETS, NETWORK_TRANSMIT_ERRORS, NETWORK_TRANSMIT_DROP}},
    {"processes", {NULL}, 1, {PROCESSES}},
};

static void add_table(const struct metrics_target *to, const struct metrics_table *table, const json_t *rows)
{
    for (size_t i = 0; i < json_array_size(rows); i++) {
        const json_t *row = json_array_get(rows, i);
        const char *labels[2 * LABELS_MAX + 1] = {NULL};
        size_t count = 0;
        for (; count < LABELS_MAX && table->labels[count] != NULL; count++) {
            labels[2 * count] = table->labels[count];
            labels[2 * count + 1] = text_at(row, count);
        }
        for (size_t k = 0; k < table->column_count; k++) {
            metrics_add(to->out, to->owner, table->columns[k], labels, number_at(row, count + k));
        }
    }
}

void guest_agent__metrics(struct host *host, const InstanceStatus *instance, const struct mounts *mounts,
                          struct arena *arena, struct metrics *out)
{
    const struct metrics_owner owner = {instance->project, instance->name, runtime_qemu.type};
    const struct metrics_target to = {&owner, out};
    char *key = host_container_name(instance->project, instance->name);
    json_t *sample = query(host, key, GUEST_COMMAND_METRICS, METRICS_MS_MAX);
    if (sample == NULL) {
        qemu__host_metrics(host, instance, mounts, arena, out);
        sample = json_pack("{s:o}", "network", guest_nics__count(host, key));
    }
    add_cpus(&to, json_object_get(sample, "cpu"));
    add_memory(&to, json_object_get(sample, "memory"));
    for (size_t i = 0; i < countof(tables); i++) {
        add_table(&to, &tables[i], json_object_get(sample, tables[i].name));
    }
    json_decref(sample);
    free(key);
}
