/* Binds the methods of covey.v1.StorageVolumes. */
#include "files.h"
#include "handlers.h"
#include "remote.h"
#include "replica_rows.h"
#include "server/cluster/noun.h"
#include "server/services/pools/pools.h"
#include "snapshots.h"
#include "volumes.h"
#include <stdcountof.h>

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_StorageVolumes, ListStorageVolumes, list_storage_volumes),
    RPC_METHOD(Api_StorageVolumes, GetStorageVolume, get_storage_volume),
    RPC_METHOD(Api_StorageVolumes, GetStorageVolumeState, get_storage_volume_state),
    RPC_METHOD(Api_StorageVolumes, CreateStorageVolume, create_storage_volume),
    RPC_METHOD(Api_StorageVolumes, UpdateStorageVolume, update_storage_volume),
    RPC_METHOD(Api_StorageVolumes, RenameStorageVolume, rename_storage_volume),
    RPC_METHOD(Api_StorageVolumes, DeleteStorageVolume, delete_storage_volume),
};

static const struct rpc_binding between_members[] = {
    RPC_METHOD(Internal_Control, UseVolumes, use_volumes),
};

static void bind(struct daemon *daemon)
{
    volume_snapshots_bind();
    volume_files_bind();
    pools_emptied_by(copies_remove_in);
    pools_on_loss(replicas_drop_in_pool);
    volume_copy_register();
    volume_move_register();
    volume_offer_register();
    volume_receive_register();
    remote_volumes_register();
    rpc_bind("covey.internal.v1.Control", between_members, countof(between_members), NULL);
    rpc_bind("covey.v1.StorageVolumes", bindings, countof(bindings), NULL);
}

static int secure(struct daemon *daemon, uint64_t member, bool force, struct error *err)
{
    if (force) {
        return STATUS_OK;
    }
    copies_remove_from(member); /* in a shared pool, that member holds the locks of these volumes */
    return remote_volumes_hand_on(member, err);
}

const struct noun volumes_noun = {.bind = bind, .secure = secure};
