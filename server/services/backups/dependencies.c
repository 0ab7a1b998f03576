/* Selects the records of the cluster's configuration that one backup needs: its project, the profiles of the instance
 * and its snapshots, their networks with uplinks, ACLs and DNS zones, and the pools. See set.h. */
#include "set.h"

#include "earlier_project.h"
#include "proto/core/json_text.h"
#include "server/model/networks/zone_keys.h"
#include <stdcountof.h>
#include <string.h>

struct selection {
    const json_t *configuration;
    json_t *out;
    struct arena arena;
};

static bool is_secret(const char *key)
{
    return key_is_secret(key_find(&network_keys, NULL, key), NULL) ||
           key_is_secret(key_find(&zone_keys, NULL, key), NULL);
}

/* Whoever gets the backup of an instance must not get the passwords of BGP peers or the TSIG keys of zones. */
static json_t *copy_without_secrets(const json_t *record)
{
    json_t *copy = json_deep_copy(record), *config = json_object_get(copy, "config"), *value = NULL;
    const char *key = NULL;
    void *next = NULL;
    json_object_foreach_safe(config, next, key, value)
    {
        if (is_secret(key)) {
            json_object_del(config, key);
        }
    }
    return copy;
}

static const json_t *find_record(const json_t *records, const char *project, const char *name)
{
    const json_t *record = NULL;
    size_t i = 0;
    json_array_foreach(records, i, record)
    {
        if (str_eq(json_text(record, "name"), name) && str_eq(json_text(record, "project"), project)) {
            return record;
        }
    }
    return NULL;
}

/* Returns the record if it is new in the selection. A project without objects of its own uses the default project's. */
static const json_t *select_record(struct selection *in, const char *field, const char *project, const char *name)
{
    const json_t *all = json_object_get(in->configuration, field), *record = find_record(all, project, name);
    json_t *selected = json_object_get(in->out, field);
    record = record != NULL ? record : find_record(all, "default", name);
    if (record == NULL || find_record(selected, json_text(record, "project"), name) != NULL) {
        return NULL;
    }
    json_array_append_new(selected, copy_without_secrets(record));
    return record;
}

/* `names` is separated by commas. */
static void select_listed(struct selection *in, const char *field, const char *project, const char *names)
{
    char *rest = NULL;
    for (char *name = strtok_r(arena_strdup(&in->arena, names), ", ", &rest); name != NULL;
         name = strtok_r(NULL, ", ", &rest)) {
        select_record(in, field, project, name);
    }
}

static void select_member_config(struct selection *in, const json_t *network)
{
    const json_t *row = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(in->configuration, "network_member_config"), i, row)
    {
        if (str_eq(json_text(row, "project"), json_text(network, "project")) &&
            str_eq(json_text(row, "network"), json_text(network, "name"))) {
            json_array_append_new(json_object_get(in->out, "network_member_config"), json_deep_copy(row));
        }
    }
}

static void select_network(struct selection *in, const char *project, const char *name)
{
    static const char *const zones[] = {"dns.zone.forward", "dns.zone.reverse.ipv4", "dns.zone.reverse.ipv6"};
    for (const json_t *network = select_record(in, "networks", project, name); network != NULL;) {
        const json_t *config = json_object_get(network, "config");
        const char *own = json_text(network, "project");
        select_member_config(in, network);
        select_listed(in, "acls", own, json_text(config, "security.acls"));
        for (size_t i = 0; i < countof(zones); i++) {
            select_listed(in, "zones", own, json_text(config, zones[i]));
        }
        network = select_record(in, "networks", "default", json_text(config, "network")); /* its uplink */
    }
}

static void select_for_devices(struct selection *in, const char *project, json_t *devices)
{
    const json_t *device = NULL;
    const char *name = NULL;
    json_object_foreach(devices, name, device)
    {
        if (str_eq(json_text(device, "type"), "nic")) {
            select_network(in, project, json_text(device, "network"));
            select_network(in, "default", json_text(device, "parent"));
            select_listed(in, "acls", project, json_text(device, "security.acls"));
        }
    }
}

/* `instance` may also be a snapshot. */
static void select_for_instance(struct selection *in, const char *project, const json_t *instance)
{
    const json_t *name = NULL;
    size_t i = 0;
    json_array_foreach(json_object_get(instance, "profiles"), i, name)
    {
        const json_t *profile = select_record(in, "profiles", project, json_string_value(name));
        select_for_devices(in, project, json_object_get(profile, "devices"));
    }
    select_for_devices(in, project, json_object_get(instance, "expanded_devices"));
}

/* Rules can name other ACLs. The list grows while it is read. */
static void select_named_acls(struct selection *in)
{
    static const char *const directions[] = {"ingress", "egress"};
    const json_t *acl = NULL, *rule = NULL;
    size_t i = 0, k = 0;
    json_array_foreach(json_object_get(in->out, "acls"), i, acl)
    {
        for (size_t d = 0; d < countof(directions); d++) {
            json_array_foreach(json_object_get(acl, directions[d]), k, rule)
            {
                select_listed(in, "acls", json_text(acl, "project"), json_text(rule, "source"));
                select_listed(in, "acls", json_text(acl, "project"), json_text(rule, "destination"));
            }
        }
    }
}

json_t *backup_dependencies(const json_t *configuration, const char *project, const json_t *index)
{
    const json_t *config = json_object_get(index, "config"), *snapshot = NULL;
    struct selection in = {.configuration = configuration,
                           .out = json_pack("{s:[], s:[], s:[], s:[], s:[], s:[], s:o*}", "projects", "profiles",
                                            "networks", "acls", "zones", "network_member_config", "pools",
                                            json_deep_copy(json_object_get(configuration, "pools")))};
    size_t i = 0;
    arena_init(&in.arena);
    json_object_set_new(in.out, "project_id", json_integer(earlier_project_id_in(configuration, project)));
    select_record(&in, "projects", "default", project);
    select_for_instance(&in, project, json_object_get(config, "container"));
    json_array_foreach(json_object_get(config, "snapshots"), i, snapshot)
    {
        select_for_instance(&in, project, snapshot);
    }
    select_named_acls(&in);
    arena_clear(&in.arena);
    return in.out;
}
