/* The RPC handlers of covey.internal.v1.Agent, thin. They run on agent worker threads, which may block. */
#include "server/agent/devices/devices.h"
#include "server/agent/storage/links.h"
#include "server/agent/transfer/migrate.h"
#include "server/agent/transfer/sync.h"
#include <stdlib.h>
#include <string.h>

#define HANDLER(name) \
    static int name(struct rpc_call *call, const ProtobufCMessage *request, ProtobufCMessage **response, struct error *err, void *ud)

typedef Covey__Internal__V1__ListInstancesResponse ListResponse;

HANDLER(create_instance)
{
    const Covey__Internal__V1__CreateInstanceRequest *in = (const void *)request;
    Covey__Internal__V1__InstanceKeys *keys = NULL;
    if (instances__create(ud, in, err))
        return err->code;
    idmap__next(ud, in->spec, rpc_arena(call), &keys);
    *response = &keys->base;
    return STATUS_OK;
}

HANDLER(delete_instance)
{
    return instances__delete(ud, (const InstanceSpec *)request, err);
}

HANDLER(forget_instance)
{
    return instances__forget(ud, (const InstanceSpec *)request, err);
}

HANDLER(fetch_instance)
{
    return transfer__fetch(ud, (const InstanceSpec *)request, call, err);
}

HANDLER(pull_instance)
{
    return transfer__pull(ud, (const void *)request, call, err);
}

HANDLER(start_instance)
{
    Covey__Internal__V1__StartInstanceResponse *out = NULL;
    int rc = instances__start(ud, (const InstanceSpec *)request, rpc_arena(call), &out, err);
    *response = out ? &out->base : NULL;
    return rc;
}

HANDLER(stop_instance)
{
    return instances__stop(ud, (const void *)request, call, err);
}

HANDLER(freeze_instance)
{
    const Covey__Internal__V1__FreezeInstanceRequest *in = (const void *)request;
    return instances__freeze(ud, in->spec, in->unfreeze, err);
}

/* With running_only, one that fails does not keep the others from their limits. */
HANDLER(apply_instances)
{
    const Covey__Internal__V1__ApplyInstancesRequest *in = (const void *)request;
    int status = STATUS_OK;
    for (size_t i = 0; i < in->n_specs && (!status || in->running_only); i++) {
        struct error one = ERROR_INIT;
        if (instances__apply(ud, in->specs[i], in->running_only, &one) && !status) {
            *err = one;
            status = (int)one.code;
        }
    }
    if (!status && in->n_specs == 1 && !in->running_only) {
        Covey__Internal__V1__InstanceKeys *keys = NULL;
        idmap__next(ud, in->specs[0], rpc_arena(call), &keys);
        *response = &keys->base;
    }
    return status;
}

HANDLER(get_instance_state)
{
    Covey__V1__InstanceState *out = NULL;
    int rc = state__get(ud, (const InstanceSpec *)request, rpc_arena(call), &out, err);
    *response = out ? &out->base : NULL;
    return rc;
}

HANDLER(follow_guest_socket)
{
    return guest__follow(ud, (const InstanceSpec *)request, err);
}

HANDLER(follow_disks)
{
    Covey__Internal__V1__InstanceKeys *keys = NULL; /* for leaders that know FollowDevices */
    return devices__follow(ud, (const InstanceSpec *)request, rpc_arena(call), &keys, err);
}

HANDLER(follow_devices)
{
    Covey__Internal__V1__InstanceKeys *keys = NULL;
    int status = devices__follow(ud, (const InstanceSpec *)request, rpc_arena(call), &keys, err);
    *response = keys ? &keys->base : NULL;
    return status;
}

HANDLER(list_instances)
{
    ListResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__list_instances_response__init(out);
    host_instances(ud, rpc_arena(call), &out->instances, &out->n_instances);
    *response = &out->base;
    return STATUS_OK;
}

HANDLER(get_usage)
{
    Covey__Internal__V1__HostUsage *out = arena_alloc(rpc_arena(call), sizeof(*out));
    host__usage(ud, rpc_arena(call), out);
    *response = &out->base;
    return STATUS_OK;
}

/* ---- WatchInstances ---- */

static void watch_gone(struct rpc_call *call, void *ud)
{
    struct host *host = ud;
    pthread_mutex_lock(&host->lock);
    for (struct watch *one = host->watches; one; one = one->next)
        if (one->call == call)
            one->gone = true;
    pthread_mutex_unlock(&host->lock);
}

HANDLER(watch_instances)
{
    struct host *host = ud;
    unsigned count = 0;
    pthread_mutex_lock(&host->lock);
    for (struct watch *one = host->watches; one; one = one->next)
        count++;
    if (count >= HOST_WATCHERS_MAX || host->stopping) {
        pthread_mutex_unlock(&host->lock);
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "More than %d watchers of instances", HOST_WATCHERS_MAX);
    }
    struct watch *watch = xcalloc(1, sizeof(*watch));
    *watch = (struct watch){host->watches, call, true, false};
    host->watches = watch;
    pthread_mutex_unlock(&host->lock);
    rpc_call_on_done(call, watch_gone, host); /* the watcher thread sends the first message at its next round */
    return RPC_LATER;
}

static int send_list(struct host *host, struct watch *watch, const struct status_event *event)
{
    struct arena arena;
    ListResponse list = COVEY__INTERNAL__V1__LIST_INSTANCES_RESPONSE__INIT;
    InstanceStatus status = COVEY__INTERNAL__V1__INSTANCE_STATUS__INIT, *one = &status;
    arena_init(&arena);
    if (watch->fresh) {
        host_instances(host, &arena, &list.instances, &list.n_instances);
    } else {
        status.project = event->project;
        status.name = event->name;
        status.status_code = event->status;
        status.pid = event->pid;
        status.changed_at = event->changed_at;
        list.instances = &one;
        list.n_instances = 1;
    }
    watch->fresh = false;
    int rc = rpc_try_send(watch->call, &list.base, ERROR_IGNORED);
    arena_clear(&arena);
    return rc;
}

/* Watcher thread only (which alone removes entries, so the list can be walked without the lock while it sends). */
void service__tell(struct host *host, const struct status_event *event)
{
    pthread_mutex_lock(&host->lock);
    struct watch *first = host->watches;
    pthread_mutex_unlock(&host->lock);
    for (struct watch *one = first; one; one = one->next) {
        if (one->gone || (!event && !one->fresh))
            continue;
        if (send_list(host, one, event)) { /* too slow or gone: it may come again and gets the whole */
            struct error err = ERROR_INIT;
            error_set(&err, STATUS_RESOURCE_EXHAUSTED, "The watcher is too slow");
            rpc_finish(one->call, NULL, err.code, &err);
            one->gone = true;
        }
    }
    struct watch *dead = NULL;
    pthread_mutex_lock(&host->lock);
    for (struct watch **at = &host->watches; *at;) {
        struct watch *one = *at;
        if (!one->gone) {
            at = &one->next;
            continue;
        }
        *at = one->next;
        one->next = dead;
        dead = one;
    }
    pthread_mutex_unlock(&host->lock);
    while (dead) {
        struct watch *one = dead;
        dead = one->next;
        rpc_finish(one->call, NULL, STATUS_CANCELLED, NULL);
        rpc_call_unref(one->call);
        free(one);
    }
}

void service__end_watches(struct host *host)
{
    pthread_mutex_lock(&host->lock);
    struct watch *one = host->watches;
    host->watches = NULL;
    pthread_mutex_unlock(&host->lock);
    while (one) {
        struct watch *next = one->next;
        struct error err = ERROR_INIT;
        error_set(&err, STATUS_UNAVAILABLE, "This member is shutting down");
        rpc_finish(one->call, NULL, err.code, &err);
        rpc_call_unref(one->call);
        free(one);
        one = next;
    }
}

/* ---- exec, images, pools ---- */

HANDLER(cancel_exec)
{
    const Covey__Internal__V1__CancelExecRequest *in = (const void *)request;
    return exec__cancel(ud, in->operation, err);
}

HANDLER(fetch_image)
{
    const Covey__Internal__V1__FetchImageRequest *in = (const void *)request;
    return images__fetch(ud, in->fingerprint, call, err);
}

HANDLER(pull_image)
{
    return images__pull(ud, (const void *)request, call, err);
}

HANDLER(publish_image)
{
    return images__publish(ud, (const void *)request, call, err);
}

HANDLER(resolve_image)
{
    Covey__Internal__V1__RemoteImage *out = NULL;
    int rc = images__resolve(ud, (const void *)request, rpc_arena(call), &out, err);
    *response = out ? &out->base : NULL;
    return rc;
}

HANDLER(download_image)
{
    return images__download(ud, (const void *)request, call, err);
}

HANDLER(push_image)
{
    return images__push(ud, (const void *)request, err);
}

HANDLER(delete_image)
{
    const Covey__Internal__V1__DeleteImageRequest *in = (const void *)request;
    return host_image_delete(ud, in->fingerprint, err);
}

HANDLER(remove_unknown)
{
    return unknown__remove(ud, (const void *)request, err);
}

HANDLER(list_logs)
{
    const Covey__Internal__V1__LogRequest *in = (const void *)request;
    Covey__Internal__V1__ListLogsResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__list_logs_response__init(out);
    *response = &out->base;
    return logs__list(ud, in->spec, rpc_arena(call), &out->names, &out->n_names, err);
}

HANDLER(read_log)
{
    const Covey__Internal__V1__LogRequest *in = (const void *)request;
    Covey__Internal__V1__ReadLogResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__read_log_response__init(out);
    *response = &out->base;
    return logs__read(ud, in->spec, in->file, in->offset, rpc_arena(call), &out->data, &out->size, err);
}

HANDLER(delete_log)
{
    const Covey__Internal__V1__LogRequest *in = (const void *)request;
    return logs__delete(ud, in->spec, in->file, err);
}

/* ---- metadata and templates ---- */

HANDLER(get_metadata)
{
    Covey__V1__GetInstanceMetadataResponse *out = NULL;
    int rc = templates__get_metadata(ud, (const InstanceSpec *)request, rpc_arena(call), &out, err);
    *response = out ? &out->base : NULL;
    return rc;
}

HANDLER(update_metadata)
{
    return templates__update_metadata(ud, (const void *)request, err);
}

HANDLER(list_templates)
{
    Covey__V1__ListInstanceTemplatesResponse *out = NULL;
    int rc = templates__list(ud, (const InstanceSpec *)request, rpc_arena(call), &out, err);
    *response = out ? &out->base : NULL;
    return rc;
}

HANDLER(read_template)
{
    Covey__Internal__V1__TemplateResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__template_response__init(out);
    *response = &out->base;
    return templates__read(ud, (const void *)request, rpc_arena(call), &out->data, err);
}

HANDLER(write_template)
{
    return templates__write(ud, (const void *)request, err);
}

HANDLER(delete_template)
{
    return templates__remove(ud, (const void *)request, err);
}

HANDLER(create_pool)
{
    Covey__Internal__V1__PoolResponse *out = NULL;
    int rc = pools__create(ud, (const PoolSpec *)request, rpc_arena(call), &out, err);
    *response = out ? &out->base : NULL;
    return rc;
}

HANDLER(delete_pool)
{
    return pools__delete(ud, (const PoolSpec *)request, err);
}

HANDLER(get_pool_resources)
{
    Covey__V1__StoragePoolResources *out = NULL;
    int rc = pools__resources(ud, (const PoolSpec *)request, rpc_arena(call), &out, err);
    *response = out ? &out->base : NULL;
    return rc;
}

HANDLER(update_pool)
{
    return pools__update(ud, (const PoolSpec *)request, err);
}

HANDLER(create_volume)
{
    return volumes__create(ud, (const void *)request, err);
}

HANDLER(release_volume)
{
    return volumes__release(ud, (const void *)request, err);
}

HANDLER(delete_volume)
{
    return volumes__delete(ud, (const void *)request, err);
}

HANDLER(snapshot_volume)
{
    return volumes__snapshot(ud, (const void *)request, err);
}

HANDLER(restore_volume)
{
    return volumes__restore(ud, (const void *)request, err);
}

HANDLER(copy_volume)
{
    return volumes__copy(ud, (const void *)request, err);
}

HANDLER(fetch_volume)
{
    return transfer__fetch_volume(ud, (const void *)request, call, err);
}

HANDLER(pull_volume)
{
    return transfer__pull_volume(ud, (const void *)request, call, err);
}

HANDLER(make_backup)
{
    Covey__Internal__V1__MakeBackupResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__make_backup_response__init(out);
    *response = &out->base;
    return backups__make(ud, (const void *)request, out, err);
}

HANDLER(unpack_backup)
{
    return backups__restore_volume(ud, (const void *)request, err);
}

HANDLER(sync_volume)
{
    return sync__serve(ud, call, err);
}

HANDLER(send_migration)
{
    return migrate__send(ud, (const void *)request, err);
}

HANDLER(open_migration)
{
    Covey__Internal__V1__MigrationOffer *out = NULL;
    int rc = migrate__open(ud, (const void *)request, rpc_arena(call), &out, err);
    *response = out ? &out->base : NULL;
    return rc;
}

HANDLER(take_migration)
{
    Covey__Internal__V1__TakenMigration *out = NULL;
    int rc = migrate__take(ud, (const void *)request, rpc_arena(call), &out, err);
    *response = out ? &out->base : NULL;
    return rc;
}

HANDLER(confirm_migration)
{
    migrate__confirm(ud, ((const Covey__Internal__V1__CancelExecRequest *)request)->operation);
    return STATUS_OK;
}

HANDLER(cancel_migration)
{
    return migrate__cancel(ud, ((const Covey__Internal__V1__CancelExecRequest *)request)->operation, err);
}

HANDLER(resize_volume)
{
    return volumes__resize(ud, (const void *)request, err);
}

HANDLER(get_volume_usage)
{
    Covey__Internal__V1__VolumeUsage *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__volume_usage__init(out);
    *response = &out->base;
    return volumes__usage(ud, (const void *)request, rpc_arena(call), out, err);
}

HANDLER(name_volumes)
{
    return links__set(ud, (const void *)request, err);
}

HANDLER(list_volumes)
{
    Covey__Internal__V1__ListVolumesResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__list_volumes_response__init(out);
    *response = &out->base;
    return volumes__list(ud, (const PoolSpec *)request, rpc_arena(call), out, err);
}

HANDLER(describe_volumes)
{
    return volumes__describe(ud, (const void *)request, err);
}

HANDLER(get_volume_description)
{
    Covey__Internal__V1__VolumeDescription *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__volume_description__init(out);
    *response = &out->base;
    return volumes__description(ud, (const void *)request, rpc_arena(call), out, err);
}

HANDLER(get_host_state)
{
    const Covey__Internal__V1__HostStateRequest *in = (const void *)request;
    struct arena *arena = rpc_arena(call);
    Covey__V1__MemberState *out = arena_alloc(arena, sizeof(*out));
    covey__v1__member_state__init(out);
    out->sysinfo = arena_alloc(arena, sizeof(*out->sysinfo));
    host__load(out->sysinfo, arena);
    out->storage_pools = arena_alloc(arena, (in->n_pools + 1) * sizeof(*out->storage_pools));
    for (size_t i = 0; i < in->n_pools; i++) {
        Covey__V1__MemberState__StoragePoolsEntry *entry = arena_alloc(arena, sizeof(*entry));
        covey__v1__member_state__storage_pools_entry__init(entry);
        entry->key = in->pools[i]->name;
        if (pools__resources(ud, in->pools[i], arena, &entry->value, err))
            return err->code;
        out->storage_pools[out->n_storage_pools++] = entry;
    }
    *response = &out->base;
    return STATUS_OK;
}

/* ---- networks ---- */

static void tell_addresses(const struct host *host)
{
    if (host->config.addresses_changed)
        host->config.addresses_changed();
}

HANDLER(apply_network)
{
    int rc = networks__apply(ud, (const NetworkSpec *)request, err);
    tell_addresses(ud);
    return rc;
}

HANDLER(set_network_rules)
{
    return networks__set_rules(ud, (const Covey__Internal__V1__NetworkRules *)request, err);
}

HANDLER(remove_network)
{
    int rc = networks__remove(ud, (const NetworkSpec *)request, err);
    tell_addresses(ud);
    return rc;
}

HANDLER(get_network_leases)
{
    Covey__V1__ListNetworkLeasesResponse *out = NULL;
    int rc = networks__leases(ud, (const NetworkSpec *)request, rpc_arena(call), &out, err);
    *response = out ? &out->base : NULL;
    return rc;
}

HANDLER(list_host_networks)
{
    Covey__Internal__V1__HostNetworks *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__host_networks__init(out);
    networks__list(ud, rpc_arena(call), out);
    *response = &out->base;
    const Covey__Internal__V1__ListHostNetworksRequest *in = (const void *)request;
    return in->subnets ? interfaces__subnets(rpc_arena(call), &out->subnets, &out->n_subnets, err) : STATUS_OK;
}

static const struct rpc_binding bindings[] = {
    {"CreateInstance", create_instance}, {"DeleteInstance", delete_instance}, {"ForgetInstance", forget_instance},
    {"FetchInstance", fetch_instance}, {"PullInstance", pull_instance}, {"StartInstance", start_instance}, {"StopInstance", stop_instance},
    {"FreezeInstance", freeze_instance}, {"ApplyInstances", apply_instances}, {"FollowGuestSocket", follow_guest_socket}, {"FollowDisks", follow_disks}, {"FollowDevices", follow_devices}, {"GetInstanceState", get_instance_state}, {"ListInstances", list_instances},
    {"WatchInstances", watch_instances}, {"Exec", exec__handle}, {"Console", console__handle}, {"CancelExec", cancel_exec}, {"Connect", exec__connect},
    {"FetchImage", fetch_image}, {"PullImage", pull_image}, {"DeleteImage", delete_image}, {"RemoveUnknown", remove_unknown}, {"PublishImage", publish_image},
    {"ResolveImage", resolve_image}, {"DownloadImage", download_image}, {"PushImage", push_image}, {"CreatePool", create_pool},
    {"GetMetadata", get_metadata}, {"UpdateMetadata", update_metadata}, {"ListTemplates", list_templates}, {"ReadTemplate", read_template},
    {"WriteTemplate", write_template}, {"DeleteTemplate", delete_template},
    {"ListLogs", list_logs}, {"ReadLog", read_log}, {"DeleteLog", delete_log},
    {"DeletePool", delete_pool}, {"UpdatePool", update_pool}, {"CreateVolume", create_volume}, {"DeleteVolume", delete_volume}, {"ReleaseVolume", release_volume},
    {"SnapshotVolume", snapshot_volume}, {"RestoreVolume", restore_volume}, {"CopyVolume", copy_volume}, {"FetchVolume", fetch_volume}, {"PullVolume", pull_volume}, {"SyncVolume", sync_volume}, {"SendMigration", send_migration}, {"OpenMigration", open_migration},
    {"TakeMigration", take_migration}, {"ConfirmMigration", confirm_migration}, {"CancelMigration", cancel_migration}, {"MakeBackup", make_backup}, {"UnpackBackup", unpack_backup}, {"ResizeVolume", resize_volume},
    {"GetVolumeUsage", get_volume_usage}, {"ListVolumes", list_volumes}, {"NameVolumes", name_volumes}, {"DescribeVolumes", describe_volumes}, {"GetVolumeDescription", get_volume_description}, {"GetPoolResources", get_pool_resources}, {"GetHostState", get_host_state}, {"GetUsage", get_usage}, {"ApplyNetwork", apply_network}, {"RemoveNetwork", remove_network}, {"SetNetworkRules", set_network_rules},
    {"GetNetworkLeases", get_network_leases}, {"ListHostNetworks", list_host_networks},
};

void host_bind(struct host *host)
{
    rpc_bind("covey.internal.v1.Agent", bindings, sizeof(bindings) / sizeof(bindings[0]), host);
}

const char *host_helper_path(const struct host *host)
{
    return host->helper;
}
