/* See list_table.h. The description of each request's page_size and docs/reference/lists.md state the order. */
#include "list_table.h"

#include <stdcountof.h>
#include <string.h>

enum { VOLUME_TYPE = 1, VOLUME_NAME, VOLUME_LOCATION, VOLUME_SNAPSHOT };

/* A snapshot, which is named VOLUME/SNAPSHOT, follows its volume. An instance's volume keeps its key when it moves. */
static void adjust_volume_key(struct list_key *key, struct arena *arena)
{
    const char *name = key->parts[VOLUME_NAME], *slash = strchr(name, '/');
    if (slash != NULL) {
        key->parts[VOLUME_NAME] = arena_strndup(arena, name, (size_t)(slash - name));
        key->parts[VOLUME_SNAPSHOT] = slash + 1;
    }
    if (!str_eq(key->parts[VOLUME_TYPE], "custom") && !str_eq(key->parts[VOLUME_TYPE], "image")) {
        key->parts[VOLUME_LOCATION] = NULL;
    }
}

static const struct list_type types[] = {
    {"ListAlertReceivers", "receivers", {{"name"}}},
    {"ListAuthGroups", "groups", {{"name"}}},
    {"ListBackupRepositories", "repositories", {{"cluster", "project", "location"}}},
    {"ListBackupTargets", "targets", {{"name"}}},
    {"ListCertificates", "certificates", {{"fingerprint"}}},
    {"ListClusterGroups", "groups", {{"name"}}},
    {"ListExposures", "exposures", {{"listen_address", "project", "protocol", "listen_port", "backend"}}},
    {"ListIdentities", "identities", {{"authentication_method", "id", "issuer"}}},
    {"ListImageAliases", "aliases", {{"name"}}},
    {"ListImages", "images", {{"project", "fingerprint"}}},
    {"ListInstanceBackups", "backups", {{"name"}}},
    {"ListInstancePorts", "ports", {{"project", "instance", "id"}}},
    {"ListInstanceReplicas", "replicas", {{"location"}}},
    {"ListInstances", "instances", {{"project", "name"}}, .handler_filters = true},
    {"ListInstanceSnapshots", "snapshots", {{"name"}}},
    {"ListJobs", "jobs", {{"id"}}},
    {"ListLogins", "logins", {{"id"}}},
    {"ListMembers", "members", {{"server_name"}}},
    {"ListNetworkAcls", "acls", {{"project", "name"}}},
    {"ListNetworkAllocations", "allocations", {{"addresses", "network", "used_by", "type", "hwaddr"}}},
    {"ListNetworkFailoverAddresses", "addresses", {{"listen_address", "type"}}},
    {"ListNetworkForwards", "forwards", {{"listen_address"}}},
    {"ListNetworkLeases", "leases", {{"address", "hwaddr", "hostname", "type", "location"}}},
    {"ListNetworkLoadBalancers", "load_balancers", {{"listen_address"}}},
    {"ListNetworkPeers", "peers", {{"name"}}},
    {"ListNetworks", "networks", {{"project", "name"}}},
    {"ListNetworkZoneRecords", "records", {{"name"}}, .ignore_case = true},
    {"ListNetworkZones", "zones", {{"project", "name"}}},
    {"ListOperations", "items", {{"id"}}},
    {"ListPermissions", "permissions", {{"url", "entitlement", "entity_type"}}},
    {"ListProfiles", "profiles", {{"project", "name"}}},
    {"ListProjects", "projects", {{"name"}}},
    {"ListProviderGroups", "provider_groups", {{"name"}}},
    {"ListStoragePools", "pools", {{"name"}}},
    {"ListStorageVolumes", "volumes", {{"project", "type", "name", "location"}}, .adjust_key = adjust_volume_key},
    {"ListStorageVolumeSnapshots", "snapshots", {{"name"}}},
    {"ListStoredBackups", "backups", {{"key"}}},
    {"ListVolumeBackups", "backups", {{"name"}}},
    {"ListWarnings", "warnings", {{"uuid"}}},
};

const struct list_type *list_type_of(const struct method *method)
{
    for (size_t i = 0; i < countof(types) && str_prefix(method->service, "covey.v1."); i++) {
        if (str_eq(types[i].method, method->name)) {
            return &types[i];
        }
    }
    return NULL;
}
