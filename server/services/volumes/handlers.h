/* The handlers of covey.v1.StorageVolumes, and the kinds of request that they pass on to each other. */
#ifndef COVEY_SERVER_VOLUMES_HANDLERS_H
#define COVEY_SERVER_VOLUMES_HANDLERS_H

#include "admission.h"
#include "covey/internal/v1/control.rpc.h"
#include "covey/v1/volume.rpc.h"
#include "volumes.h"

Internal_Control_UseVolumes use_volumes;
Api_StorageVolumes_ListStorageVolumes list_storage_volumes;
Api_StorageVolumes_GetStorageVolume get_storage_volume;
Api_StorageVolumes_GetStorageVolumeState get_storage_volume_state;
Api_StorageVolumes_CreateStorageVolume create_storage_volume;
Api_StorageVolumes_UpdateStorageVolume update_storage_volume;
Api_StorageVolumes_RenameStorageVolume rename_storage_volume;
Api_StorageVolumes_DeleteStorageVolume delete_storage_volume;

/* ---- copy.c ---- */

int volume_copy(struct rpc_call *call, const Covey__V1__CreateStorageVolumeRequest *request, Covey__V1__Operation **out,
                struct error *err);
void volume_copy_register(void);

/* ---- move.c ---- */

int volume_move(struct rpc_call *call, const Covey__V1__RenameStorageVolumeRequest *request,
                const struct volume_filter *filter, Covey__V1__Operation **out, struct error *err);
/* Inside a transaction: admits the task's place. The caller fills in the fields of `admission` that describe the
 * request. */
int volume_place_admit(struct sql *sql, const struct volume *volume, const Covey__Internal__V1__VolumeTask *task,
                       struct volume_admission admission, struct arena *arena, struct error *err);
/* Inside a write: admits and stores the task's name, pool, project and member. The disks of its users follow. */
int volume_place_change(struct sql *sql, const struct volume *volume, const Covey__Internal__V1__VolumeTask *task,
                        struct arena *arena, struct error *err);
/* Inside a transaction: FAILED_PRECONDITION while an operation other than `operation` (or "") is moving the volume. */
int volume_check_not_moving(struct sql *sql, const struct volume *volume, const char *operation, struct arena *arena,
                            struct error *err);
void volume_move_register(void);

/* ---- offer.c: to other members and servers ---- */

int volume_offer(struct rpc_call *call, const Covey__V1__RenameStorageVolumeRequest *request,
                 const struct volume_filter *filter, Covey__V1__Operation **out, struct error *err);
/* Whether the source's secret belongs to an offer of this cluster. Blocks. */
bool volume_offer_known(const Covey__V1__StorageVolumeSource *source);
/* Inside a transaction: translates such a source into the source of a copy. */
int volume_offered(struct sql *sql, const Covey__V1__StorageVolumeSource *source, struct arena *arena,
                   Covey__V1__StorageVolumeSource **out, struct error *err);
/* Inside a write: uses the offer up. `uuid` is its operation. */
int volume_offer_take(struct sql *sql, const Covey__V1__StorageVolumeSource *source, char uuid[37], struct error *err);
void volume_offer_register(void);

/* ---- receive.c: from other servers ---- */

/* `member` is 0 if the request names none. */
int volume_receive(struct rpc_call *call, const Covey__V1__CreateStorageVolumeRequest *request, uint64_t member,
                   Covey__V1__Operation **out, struct error *err);
void volume_receive_register(void);

#endif
