/* See root_transfer.h. */
#include "root_transfer.h"

#include "server/services/instances/admission/admission.h"
#include "server/services/instances/machines/state_files.h"
#include "server/services/transfer/migration.h"
#include "server/services/volumes/volumes.h"

void root_transfer_to(struct transfer *transfer, const struct instance *instance,
                      Covey__Internal__V1__InstanceSpec *spec)
{
    transfer_to_root(transfer, instance->member, instance_owner(instance), spec,
                     root_volume(spec, op_arena(transfer->op)));
}

int root_transfer_from(struct sql *sql, struct transfer *transfer, const struct instance *instance,
                       const struct snapshot *snapshot, Covey__Internal__V1__InstanceSpec **spec, struct error *err)
{
    struct arena *arena = op_arena(transfer->op);
    if (instance_agent_spec(sql, instance, arena, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__Internal__V1__VolumeSpec *volume =
        snapshot != NULL ? named_snapshot_volume(snapshot->volume, snapshot->name, *spec, arena)
                         : root_volume(*spec, arena);
    return transfer_from_member(sql, transfer, instance->member, volume, err);
}

struct transfer_part root_transfer_snapshot(const struct snapshot *snapshot,
                                            const Covey__Internal__V1__InstanceSpec *source, struct arena *arena)
{
    return (struct transfer_part){.source = named_snapshot_volume(snapshot->volume, snapshot->name, source, arena),
                                  .row = snapshot->id,
                                  .name = snapshot->name,
                                  .created_ns = snapshot->created_ns,
                                  .expires_ns = snapshot->expires_ns,
                                  .was = snapshot->was};
}

static void replace_offered_settings(const Covey__Internal__V1__MigrationOffer *offer,
                                     const Covey__V1__InstanceSnapshot *wanted)
{
    for (size_t i = 0; i < offer->n_snapshots; i++) {
        Covey__V1__InstanceSnapshot *was = offer->snapshots[i]->was;
        if (was != NULL && str_eq(offer->snapshots[i]->name, wanted->name)) {
            was->devices = wanted->devices;
            was->n_devices = wanted->n_devices;
            if (wanted->n_config > 0) {
                was->config = wanted->config;
                was->n_config = wanted->n_config;
            }
        }
    }
}

int root_transfer_from_server(struct transfer *transfer, uint64_t member, const Covey__V1__InstanceSource *source,
                              struct error *err)
{
    struct migration_peer peer = {.url = source->operation, .certificate = source->certificate};
    settings_from_map(&peer.secrets, source->websockets, source->n_websockets, op_arena(transfer->op));
    transfer->hard_links = source->hard_links;
    if (transfer_from_server(transfer, member, &peer, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < source->n_snapshots; i++) {
        replace_offered_settings(transfer->offer, source->snapshots[i]);
    }
    return STATUS_OK;
}

int root_transfer_begin(struct sql *sql, const struct transfer *transfer, const struct instance *instance,
                        struct error *err)
{
    if (admission_check_snapshots(sql, instance, transfer->snapshot_count, op_arena(transfer->op), err) != STATUS_OK) {
        return (int)err->code;
    }
    return transfer_record_retry(sql, transfer, err);
}

int root_transfer_discard_state(const struct transfer *transfer, const struct instance *instance, struct error *err)
{
    struct arena *arena = op_arena(transfer->op);
    if (transfer->image != NULL) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        if (state_files_discard(instance, transfer->snapshots[i].target, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return state_files_discard(instance, transfer->volume.target, arena, err);
}

void root_transfer_set_profiles(const struct transfer *transfer, char **profiles, size_t count)
{
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        const struct transfer_part *part = &transfer->snapshots[i];
        if (part->recorded) {
            part->was->profiles = profiles;
            part->was->n_profiles = count;
        }
    }
}

/* Only user.* keys are stored: the others belong to the sender's storage. */
static int store_received_settings(struct sql *sql, const struct transfer_part *part, int64_t instance,
                                   struct arena *arena, struct error *err)
{
    struct settings own = {0};
    if (!part->settings_received) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < part->config.count; i++) {
        if (str_prefix(part->config.items[i].key, "user.")) {
            settings_set(&own, part->config.items[i].key, part->config.items[i].value, arena);
        }
    }
    return volume_settings_write(sql, instance, part->name, &own, part->description, err);
}

static int store_snapshot(struct sql *sql, const struct transfer_part *part, int64_t instance, struct arena *arena,
                          struct error *err)
{
    const struct snapshot row = {.instance_id = instance,
                                 .name = part->name,
                                 .volume = part->target->id,
                                 .created_ns = part->created_ns,
                                 .expires_ns = part->expires_ns,
                                 .was = part->was};
    const int status = snapshot_insert(sql, &row, "", err);
    if (status == STATUS_ALREADY_EXISTS) { /* requested during the transfer, and still waiting for the lock */
        return error_set(err, STATUS_ALREADY_EXISTS, "Snapshot \"%s\" was taken meanwhile", part->name);
    }
    if (status != STATUS_OK) {
        return status;
    }
    return store_received_settings(sql, part, instance, arena, err);
}

int root_transfer_store(struct sql *sql, const struct transfer *transfer, int64_t instance, struct error *err)
{
    struct arena *arena = op_arena(transfer->op);
    if (transfer_claim(sql, transfer, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < transfer->stale_count; i++) {
        if (snapshots_drop(sql, &(struct snapshot_filter){.id = transfer->stale[i]}, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < transfer->snapshot_count; i++) {
        const struct transfer_part *part = &transfer->snapshots[i];
        if (part->recorded && store_snapshot(sql, part, instance, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return store_received_settings(sql, &transfer->volume, instance, arena, err);
}
