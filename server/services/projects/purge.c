/* Empties a project for a forced deletion. Each object is deleted through its own API method, with the usual
 * checks, events and cleanup. A purge that fails leaves the remaining objects unchanged, and can be repeated. Runs on
 * the leader and blocks. */
#include "projects.h"
#include "proto/rpc/registry.h"
#include "server/core/base/data_guard.h"
#include "server/core/base/project.h"
#include "server/core/scheduler/self_request.h"
#include "server/model/sql_values.h"
#include "server/services/instances/instance.h"
#include "server/services/networks/delivery/rules.h"
#include "server/services/zones/zones.h"
#include <stdcountof.h>

enum { PURGE_FIELDS_MAX = 4 };

struct object_kind {
    const char *noun, *service, *method;
    bool has_operation;
    const char *fields[PURGE_FIELDS_MAX]; /* the request fields for the columns; the name is first */
    const char *query;                    /* ?1 is the project */
};

/* An object is deleted before the objects that it uses. The default profile is deleted with the project. */
static const struct object_kind kinds[] = {
    {"instance",
     "covey.v1.Instances",
     "DeleteInstance",
     true,
     {"name"},
     "SELECT name FROM instances WHERE project_id = ?1"},
    {"image",
     "covey.v1.Images",
     "DeleteImage",
     true,
     {"fingerprint"},
     "SELECT fingerprint FROM images WHERE project_id = ?1"},
    {"profile",
     "covey.v1.Profiles",
     "DeleteProfile",
     false,
     {"name"},
     "SELECT name FROM profiles WHERE project_id = ?1 AND name <> 'default'"},
    /* Empty the default profile, because its devices may attach volumes. */
    {"profile",
     "covey.v1.Profiles",
     "UpdateProfile",
     false,
     {"name"},
     "SELECT name FROM profiles WHERE project_id = ?1"},
    {"storage volume",
     "covey.v1.StorageVolumes",
     "DeleteStorageVolume",
     false,
     {"name", "pool", "type", "target"},
     "SELECT v.name, p.name, 'custom', CASE WHEN (SELECT count(*) FROM nodes) > 1 THEN coalesce(n.name, '') ELSE '' END"
     " FROM storage_volumes v JOIN storage_pools p ON p.id = v.storage_pool_id LEFT JOIN nodes n ON n.id = v.node_id"
     " WHERE v.project_id = ?1 AND v.type = " SQL_VOLUME_CUSTOM},
    /* Empty the ACLs first, because their rules may refer to each other and to peers. */
    {"network ACL",
     "covey.v1.NetworkAcls",
     "UpdateNetworkAcl",
     false,
     {"name"},
     "SELECT name FROM networks_acls WHERE project_id = ?1"},
    {"network peer",
     "covey.v1.NetworkPeers",
     "DeleteNetworkPeer",
     false,
     {"name", "network"},
     "SELECT p.name, n.name FROM networks_peers p JOIN networks n ON n.id = p.network_id WHERE n.project_id = ?1"},
    {"network",
     "covey.v1.Networks",
     "DeleteNetwork",
     false,
     {"name"},
     "SELECT name FROM networks WHERE project_id = ?1"},
    {"network ACL",
     "covey.v1.NetworkAcls",
     "DeleteNetworkAcl",
     false,
     {"name"},
     "SELECT name FROM networks_acls WHERE project_id = ?1"},
    {"network zone",
     "covey.v1.NetworkZones",
     "DeleteNetworkZone",
     false,
     {"name"},
     "SELECT name FROM networks_zones WHERE project_id = ?1"},
};

struct purge {
    struct arena *arena;
    const char *project;
    struct instance *instances;
    size_t instance_count;
    const struct object_kind *kind; /* the kind whose requests are being built */
    ProtobufCMessage **requests;
    size_t request_count;
};

static int call_method(const struct purge *purge, const struct object_kind *kind, const ProtobufCMessage *request,
                       struct error *err)
{
    const struct self_request call = {.service = kind->service,
                                      .method = kind->method,
                                      .request = request,
                                      .wait_ms = kind->has_operation ? INSTANCE_DELETE_MS : 0};
    const int status = self_request_send(&call, purge->arena, err);
    if (status == STATUS_NOT_FOUND) { /* an ephemeral instance is deleted when it stops */
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        return error_prefix(err, "Failed deleting %s \"%s\"", kind->noun, codec_get_string(request, kind->fields[0]));
    }
    return STATUS_OK;
}

static int read_instances(struct sql *sql, void *ud, struct error *err)
{
    struct purge *purge = ud;
    int status = instances_load(sql, &(struct instance_filter){.project = purge->project}, true, purge->arena,
                                &purge->instances, &purge->instance_count, err);
    for (size_t i = 0; i < purge->instance_count && status == STATUS_OK; i++) {
        status = data_guard_instance(sql, purge->instances[i].id, LOSS_PROJECT, err);
    }
    return status;
}

/* Refuses, before anything is deleted, whatever would stop the purge halfway. */
static int check_instances(const struct purge *purge, struct error *err)
{
    for (size_t i = 0; i < purge->instance_count; i++) {
        const struct instance *instance = &purge->instances[i];
        if (instance_reachable(instance, err) != STATUS_OK) {
            return error_prefix(err, "Failed deleting instance \"%s\"", instance->name);
        }
    }
    return STATUS_OK;
}

static int stop_instance(const struct purge *purge, const char *name, struct error *err)
{
    static const struct object_kind stop = {"instance", "covey.v1.Instances", "UpdateInstanceState", true, {"name"}};
    struct instance *instance = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if (instance_find(purge->project, name, purge->arena, &instance, &spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!code_alive(instance_live_status(instance, spec, purge->arena))) {
        return STATUS_OK;
    }
    Covey__V1__UpdateInstanceStateRequest request = COVEY__V1__UPDATE_INSTANCE_STATE_REQUEST__INIT;
    request.name = (char *)name;
    request.project = (char *)purge->project;
    request.action = "stop";
    request.force = true;
    return call_method(purge, &stop, &request.base, err);
}

static int add_request(struct purge *purge, struct sql_stmt *row, struct error *err)
{
    const struct object_kind *kind = purge->kind;
    const ProtobufCMessageDescriptor *descriptor = registry_method_by_name(kind->service, kind->method)->input;
    ProtobufCMessage *request = arena_alloc(purge->arena, descriptor->sizeof_message);
    descriptor->message_init(request);
    for (int i = 0; i < PURGE_FIELDS_MAX && kind->fields[i] != NULL; i++) {
        if (codec_set_text(request, kind->fields[i], sql_text(row, i), purge->arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    purge->requests = arena_grow(purge->arena, purge->requests, purge->request_count, sizeof(void *));
    purge->requests[purge->request_count++] = request;
    return codec_set_text(request, "project", purge->project, purge->arena, err);
}

static int read_requests(struct sql *sql, void *ud, struct error *err)
{
    struct purge *purge = ud;
    int64_t project = 0;
    purge->request_count = 0;
    if (project_id(sql, purge->project, &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    struct sql_stmt *s = sql_query(sql, purge->kind->query, "i", project);
    while (status == STATUS_OK && sql_next(s)) {
        status = add_request(purge, s, err);
    }
    if (status != STATUS_OK) {
        sql_done(s, ERROR_IGNORED);
        return status;
    }
    return sql_done(s, err);
}

int projects__purge(const char *project, struct arena *arena, struct error *err)
{
    struct purge purge = {.arena = arena, .project = project};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_instances, &purge, NULL, err) != STATUS_OK ||
        check_instances(&purge, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < purge.instance_count; i++) {
        if (stop_instance(&purge, purge.instances[i].name, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t k = 0; k < countof(kinds); k++) {
        purge.kind = &kinds[k];
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_requests, &purge, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
        for (size_t i = 0; i < purge.request_count; i++) {
            if (call_method(&purge, purge.kind, purge.requests[i], err) != STATUS_OK) {
                return (int)err->code;
            }
        }
    }
    return STATUS_OK;
}
