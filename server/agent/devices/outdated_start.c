/* See outdated_start.h. */
#include "outdated_start.h"

#include "device_parts.h"
#include "server/agent/network/firewall/inbound.h"
#include "server/agent/network/isolation/isolation.h"
#include "server/agent/registry/registry.h"
#include "server/agent/system/conditions.h"
#include "server/model/advice.h"

/* Each start records its version. Release 0.5 did not, but it was the first to record the options of the devices. */
static bool is_outdated(const struct host *host, const char *key)
{
    AUTO(free_memory) char *path = runtime_file(host, key, "start.json");
    json_auto_t *start = json_load_file(path, 0, NULL);
    if (json_object_get(start, "version") != NULL) {
        return false;
    }
    json_auto_t *devices = device_record__read(host, key);
    /* An instance that is stopping has lost that record. Release 0.1 could run without one, and recorded no UUID. */
    return devices != NULL ? json_object_get(devices, "options") == NULL : json_object_get(start, "uuid") == NULL;
}

int outdated_start__admit_devices(const struct host *host, const char *key, struct error *err)
{
    if (!is_outdated(host, key)) {
        return STATUS_OK;
    }
    return error_because(err, CAUSE_RUNNING, STATUS_FAILED_PRECONDITION,
                         "The devices cannot change until the instance is restarted, because a release before 0.5 "
                         "started it");
}

struct outdated_list {
    struct arena arena;
    struct condition *list;
    size_t count;
};

static void add_finding(struct outdated_list *findings, struct condition condition)
{
    condition.kind = WARNING_OUTDATED_START;
    findings->list = arena_grow(&findings->arena, findings->list, findings->count, sizeof condition);
    findings->list[findings->count++] = condition;
}

/* Removes the instance's ports from `exempt`, and returns the network of one of them, or NULL. */
static const char *take_exempt_ports(const struct host *host, const char *key, json_t *exempt, struct arena *arena)
{
    json_auto_t *record = json_object_size(exempt) > 0 ? device_record__read(host, key) : NULL;
    const json_t *parts = json_object_get(record, "now");
    const char *found = NULL;
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const char *port = part_text(json_array_get(parts, i), "host_name");
        const char *network = json_string_value(json_object_get(exempt, port));
        if (network != NULL) {
            found = arena_strdup(arena, network);
            json_object_del(exempt, port);
        }
    }
    return found;
}

/* Returns the network of a NIC that is not isolated although its project is, or NULL. */
static const char *find_waiting_nic(struct host *host, const char *key, struct arena *arena)
{
    json_auto_t *record = device_record__read(host, key);
    const json_t *parts = json_object_get(record, "now");
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const json_t *part = json_array_get(parts, i);
        if (parts__kind(part) == &nic_part && isolation__is_waiting(host, part_text(part, "host_name"))) {
            return arena_strdup(arena, part_text(part, "network"));
        }
    }
    return NULL;
}

static void check_instance(struct host *host, const InstanceStatus *instance, json_t *exempt,
                           struct outdated_list *findings)
{
    AUTO(free_memory) char *key = instances__key(instance->project, instance->name);
    struct condition condition = {.object = CONDITION_INSTANCE, .project = instance->project, .name = instance->name};
    const char *network = take_exempt_ports(host, key, exempt, &findings->arena);
    /* An instance whose state is unknown may be running, and the watchdog may be unable to find it. */
    if (instance->status_code == INSTANCE_STOPPED || instance->status_code == INSTANCE_STARTING) {
        return;
    }
    if (is_outdated(host, key)) {
        condition.cause = "A release before 0.5 started it. Until it is restarted, its devices cannot change, and "
                          "fencing and the freezing of its file systems may fail.";
        add_finding(findings, condition);
    }
    if (network != NULL) {
        condition.part = "inbound";
        condition.cause = arena_printf(&findings->arena,
                                       "Until its next start, computers with a route to network %s reach all its "
                                       "ports, and afterwards only exposed ones.",
                                       network);
        add_finding(findings, condition);
    }
    network = find_waiting_nic(host, key, &findings->arena);
    if (network != NULL) {
        condition.part = "isolation";
        condition.cause = arena_printf(&findings->arena,
                                       "Until its next start, it can use any address in network %s, and reach other "
                                       "projects and the members, although its project is restricted.",
                                       network);
        add_finding(findings, condition);
    }
}

/* These are external interfaces, tunnels and the uplinks of OVN. */
static void check_other_ports(json_t *exempt, struct outdated_list *findings)
{
    const char *port = NULL;
    const json_t *network = NULL;
    json_object_foreach(exempt, port, network)
    {
        add_finding(
            findings,
            (struct condition){
                .object = CONDITION_NETWORK,
                .name = json_string_value(network),
                .part = port,
                .cause = arena_printf(&findings->arena,
                                      "Until the member's next reboot, computers with a route to it reach "
                                      "everything behind its port %s, and afterwards only exposed ports.",
                                      port),
                .advice = advise(&findings->arena,
                                 "Reboot the member, or run \"ip link set dev %s group default\" on it.", port)});
    }
}

void host_check_starts(struct host *host)
{
    struct outdated_list findings = {0};
    InstanceStatus **all = NULL;
    size_t count = 0;
    json_auto_t *exempt = inbound_list_exempt_ports(host);
    arena_init(&findings.arena);
    host_instances(host, &findings.arena, &all, &count);
    for (size_t i = 0; i < count; i++) {
        check_instance(host, all[i], exempt, &findings);
    }
    check_other_ports(exempt, &findings);
    conditions_replace(WARNING_OUTDATED_START, false, findings.list, findings.count);
    arena_clear(&findings.arena);
}
