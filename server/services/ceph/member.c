/* A member's part: covey.internal.v1.CephAgent, and getting Ceph's files when it joins. Handlers block. */
#include "internal.h"

#include "covey/internal/v1/ceph.rpc.h"
#include "server/agent/ceph/daemons.h"
#include "server/agent/ceph/disks.h"
#include "server/agent/ceph/ports.h"
#include "server/agent/storage/drivers/ceph_health.h"
#include "server/agent/storage/drivers/drivers.h"
#include "server/cluster/join.h"
#include "server/cluster/members.h"
#include <pthread.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <sys/sysinfo.h>

enum { PATHS_MAX = 1024 };

/* Serializes the changes on this host. The call of a former leader may still be running. */
static pthread_mutex_t change_lock = PTHREAD_MUTEX_INITIALIZER;

const char *ceph__cluster_id(struct arena *arena)
{
    char *stored = daemon_clustered(the_daemon) ? local_state_get(the_daemon->local, "cluster_id") : NULL;
    const char *id = stored != NULL ? arena_strdup(arena, stored) : "";
    free(stored);
    return id;
}

bool ceph_is_managed(void)
{
    struct arena arena;
    arena_init(&arena);
    const char *owner = ceph_config_owner(&arena);
    const bool managed =
        !str_empty(owner) && str_eq(owner, ceph__cluster_id(&arena)) && !ceph_bootstrap_is_unfinished();
    arena_clear(&arena);
    return managed;
}

struct ceph_hosts ceph__list_members(struct arena *arena)
{
    const struct view *view = view_get();
    struct ceph_hosts hosts = {
        .list = arena_alloc(arena, (view->message->n_members + 1) * sizeof *hosts.list),
        .use_cephfs = driver__is_concurrent_pool(arena_printf(arena, "%s/storage-pools/" CEPH_FS, the_daemon->dir))};
    for (size_t i = 0; i < view->message->n_members && daemon_clustered(the_daemon); i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state != MEMBER_PENDING) {
            hosts.list[hosts.count++] = (struct ceph_host){.id = member->id,
                                                           .name = arena_strdup(arena, member->name),
                                                           .address = arena_strdup(arena, member->address),
                                                           .online = member_online(the_daemon, member->id)};
        }
    }
    view_unref(view);
    return hosts;
}

static int describe_self(struct arena *arena, struct ceph_self *out, struct error *err)
{
    const struct ceph_hosts hosts = ceph__list_members(arena);
    const struct ceph_host *own = ceph_hosts_find(&hosts, daemon_id(the_daemon));
    if (own == NULL) {
        return error_because(err, CAUSE_NOT_CLUSTERED, STATUS_FAILED_PRECONDITION, "Server is not clustered");
    }
    *out = (struct ceph_self){ceph__cluster_id(arena), own->name, own->address, own->id};
    return STATUS_OK;
}

int ceph__current_access(const struct ceph_state *state, struct arena *arena, CephAccess *out, struct error *err)
{
    if (ceph_config_read(arena, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->monitors = (char *)ceph_state_monitor_list(state, arena);
    return STATUS_OK;
}

int ceph__configure_self(const CephAccess *access, struct arena *arena, struct error *err)
{
    struct ceph_self self = {0};
    if (describe_self(arena, &self, err) != STATUS_OK) {
        return (int)err->code;
    }
    pthread_mutex_lock(&change_lock);
    const int status = ceph_configure(&self, access, arena, err);
    pthread_mutex_unlock(&change_lock);
    return status;
}

int ceph__retire_removed_osds(struct arena *arena, struct error *err)
{
    pthread_mutex_lock(&change_lock);
    const int status = ceph_osd_retire_removed(arena, err);
    pthread_mutex_unlock(&change_lock);
    return status;
}

int ceph__update_units(struct arena *arena, struct error *err)
{
    pthread_mutex_lock(&change_lock);
    const int status = ceph_daemons_update_units(arena, err);
    pthread_mutex_unlock(&change_lock);
    return status;
}

/* ---- handlers ---- */

static int inspect(struct rpc_call *call, const Covey__Internal__V1__CephInspection *request, CephHostFacts **response,
                   struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct error why = ERROR_INIT;
    struct sysinfo system;
    if (request->n_paths > PATHS_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "paths: at most %d disks can be named", PATHS_MAX);
    }
    CephHostFacts *facts = *response = arena_alloc(arena, sizeof *facts);
    covey__internal__v1__ceph_host_facts__init(facts);
    facts->owner = (char *)ceph_config_owner(arena);
    facts->has_ceph = ceph_config_has_ceph();
    facts->client_problem = ceph_driver_check(&why) == STATUS_OK ? "" : arena_strdup(arena, why.text);
    facts->daemon_problem = (char *)ceph_daemons_problem(arena);
    facts->cephfs_problem = cephfs_driver_check(&why) == STATUS_OK ? "" : arena_strdup(arena, why.text);
    facts->metadata_server_problem = (char *)ceph_metadata_server_problem();
    facts->memory_bytes = sysinfo(&system) == 0 ? (int64_t)system.totalram * system.mem_unit : 0;
    facts->n_addresses = ceph_config_list_addresses(arena, &facts->addresses);
    facts->blocked_port = str_empty(request->peer) ? 0 : ceph_find_blocked_port(request->peer);
    facts->n_spare = request->find_spare ? ceph_disk_list_spare(arena, &facts->spare) : 0;
    facts->disks = (CephDiskFacts **)arena_alloc(arena, (request->n_paths + facts->n_spare + 1) * sizeof(void *));
    for (size_t i = 0; i < request->n_paths + facts->n_spare; i++) {
        const char *path = i < request->n_paths ? request->paths[i] : facts->spare[i - request->n_paths];
        facts->disks[facts->n_disks++] = ceph_disk_inspect(path, arena);
    }
    return STATUS_OK;
}

static int bootstrap(struct rpc_call *call, const Covey__Internal__V1__CephBootstrap *request, CephAccess **response,
                     struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct ceph_self self = {0};
    if (describe_self(arena, &self, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (request->member != self.id) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "member: must be the ID of this member");
    }
    pthread_mutex_lock(&change_lock);
    const int status = ceph_bootstrap(&self, request->network, arena, err);
    pthread_mutex_unlock(&change_lock);
    if (status != STATUS_OK) {
        return status;
    }
    *response = arena_alloc(arena, sizeof **response);
    return ceph_config_read(arena, *response, err);
}

static int configure(struct rpc_call *call, const CephAccess *request, Covey__V1__Empty **response, struct error *err,
                     void *ud)
{
    return ceph__configure_self(request, rpc_arena(call), err);
}

/* The caller unlocks change_lock after a success. */
static int begin_change(struct error *err)
{
    if (!ceph_is_managed()) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "This member lacks the files of a Ceph that covey has set up");
    }
    pthread_mutex_lock(&change_lock);
    return STATUS_OK;
}

static int end_change(int status)
{
    pthread_mutex_unlock(&change_lock);
    return status;
}

static int start_monitor(struct rpc_call *call, const Covey__V1__Empty *request, Covey__V1__Empty **response,
                         struct error *err, void *ud)
{
    return begin_change(err) == STATUS_OK ? end_change(ceph_monitor_start(rpc_arena(call), err)) : (int)err->code;
}

static int start_metadata_server(struct rpc_call *call, const Covey__V1__Empty *request, Covey__V1__Empty **response,
                                 struct error *err, void *ud)
{
    return begin_change(err) == STATUS_OK ? end_change(ceph_metadata_server_start(rpc_arena(call), err))
                                          : (int)err->code;
}

static int start_osd(struct rpc_call *call, const Covey__V1__CephNewDisk *request,
                     Covey__Internal__V1__CephStartedOsd **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    *response = arena_alloc(arena, sizeof **response);
    covey__internal__v1__ceph_started_osd__init(*response);
    return begin_change(err) == STATUS_OK ? end_change(ceph_osd_start(request, arena, &(*response)->id, err))
                                          : (int)err->code;
}

static int retire(struct rpc_call *call, const Covey__Internal__V1__CephRetirement *request,
                  Covey__V1__Empty **response, struct error *err, void *ud)
{
    if (!request->all && !uuid_valid(request->osd_uuid)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "osd_uuid: must be a UUID");
    }
    const char *uuid = request->all ? NULL : request->osd_uuid;
    return begin_change(err) == STATUS_OK ? end_change(ceph_daemons_retire(uuid, rpc_arena(call), err))
                                          : (int)err->code;
}

void ceph__bind_agent(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_CephAgent, Inspect, inspect),
        RPC_METHOD(Internal_CephAgent, Bootstrap, bootstrap),
        RPC_METHOD(Internal_CephAgent, Configure, configure),
        RPC_METHOD(Internal_CephAgent, StartMonitor, start_monitor),
        RPC_METHOD(Internal_CephAgent, StartMetadataServer, start_metadata_server),
        RPC_METHOD(Internal_CephAgent, StartOsd, start_osd),
        RPC_METHOD(Internal_CephAgent, Retire, retire),
    };
    rpc_bind("covey.internal.v1.CephAgent", bindings, countof(bindings), NULL);
}

/* ---- joining: the pool cannot be created on this host without the files ---- */

/* A host that is to repair Ceph must not wait for it. The members' side is unknown here, so all count as offline, and
 * only the monitors confirm that a host runs. */
static bool is_impaired(struct arena *arena)
{
    struct ceph_state state;
    return ceph_state_read(arena, &state, ERROR_IGNORED) == STATUS_OK &&
           ceph_judge(&state, &(struct ceph_hosts){0}, arena).health != CEPH_HEALTHY;
}

static int create_files(struct daemon *daemon, struct join *join, struct join_objects *objects,
                        const Covey__Internal__V1__AcceptResponse *accepted,
                        const Covey__V1__UpdateClusterRequest *request, struct error *err)
{
    const Covey__V1__Empty empty = COVEY__V1__EMPTY__INIT;
    const struct ceph_self self = {accepted->cluster_id, join->name, join->address, accepted->id};
    ProtobufCMessage *answer = NULL;
    struct error why = ERROR_INIT;
    const int status = join__call(daemon, join, "covey.internal.v1.CephJoining", "GetAccess", &empty.base, &answer,
                                  JOIN_STEP_MS, &why);
    const CephAccess *access = (const CephAccess *)answer;
    if (status == STATUS_OK && str_empty(access->fsid)) {
        return STATUS_OK;
    }
    if (status != STATUS_OK) {
        *err = why;
        return error_prefix(err, "Failed to get Ceph's configuration");
    }
    if (!ceph_config_has_ceph()) {
        json_decref(objects->made);
        objects->made = json_pack("[b]", 1);
    }
    if (join__save(daemon, join, "making", err) != STATUS_OK ||
        ceph_configure(&self, access, &join->arena, err) != STATUS_OK) {
        return error_prefix(err, "Failed to configure Ceph");
    }
    join->ceph_is_impaired = is_impaired(&join->arena);
    return STATUS_OK;
}

static void remove_files(struct daemon *daemon, struct join *join, struct join_objects *objects)
{
    if (json_array_size(objects->made) > 0 && !str_empty(ceph_config_owner(&join->arena))) {
        ceph_config_remove();
    }
}

const struct joining ceph__joining = {.key = "ceph", .make = create_files, .unmake = remove_files};
