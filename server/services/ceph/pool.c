/* Creates the storage pools on the new Ceph through the public API, as an administrator would. Blocks. */
#include "internal.h"

#include "covey/v1/profile.pb-c.h"
#include "server/core/base/cluster_calls.h"
#include "server/core/base/settings.h"
#include <inttypes.h>

enum { CREATION_MS = 15 * 60 * 1000 };

static int call_api(const char *service, const char *method, const ProtobufCMessage *request, void *response,
                    struct arena *arena, struct error *err)
{
    ProtobufCMessage *unused = NULL;
    return call_own_dispatcher(&(struct rpc_options){.timeout_ms = CREATION_MS}, service, method, request,
                               response != NULL ? (ProtobufCMessage **)response : &unused, arena, err);
}

static int define_on_members(const char *name, struct arena *arena, struct error *err)
{
    const struct ceph_hosts members = ceph__list_members(arena);
    Covey__V1__CreateStoragePoolRequest request = COVEY__V1__CREATE_STORAGE_POOL_REQUEST__INIT;
    request.name = request.driver = (char *)name;
    for (size_t i = 0; i < members.count; i++) {
        struct error why = ERROR_INIT;
        request.target = (char *)members.list[i].name;
        const int status = call_api("covey.v1.StoragePools", "CreateStoragePool", &request.base, NULL, arena, &why);
        if (status != STATUS_OK && status != STATUS_ALREADY_EXISTS) {
            *err = why;
            return status;
        }
    }
    return STATUS_OK;
}

/* Each pool is named after its driver. */
static int create_pool(const char *name, const struct settings *config, struct arena *arena, struct error *err)
{
    Covey__V1__GetStoragePoolRequest question = COVEY__V1__GET_STORAGE_POOL_REQUEST__INIT;
    Covey__V1__CreateStoragePoolRequest request = COVEY__V1__CREATE_STORAGE_POOL_REQUEST__INIT;
    Covey__V1__StoragePool *pool = NULL;
    struct error why = ERROR_INIT;
    question.name = request.name = request.driver = (char *)name;
    const int found = call_api("covey.v1.StoragePools", "GetStoragePool", &question.base, (void *)&pool, arena, &why);
    if (found != STATUS_OK && found != STATUS_NOT_FOUND) {
        *err = why;
        return found;
    }
    if (found == STATUS_OK && str_eq(pool->status, "Created")) {
        return STATUS_OK;
    }
    if (found == STATUS_NOT_FOUND || str_eq(pool->status, "Pending")) { /* an errored pool has its keys already */
        if (define_on_members(name, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        request.config = (Covey__V1__CreateStoragePoolRequest__ConfigEntry **)settings_to_map(
            config, &covey__v1__create_storage_pool_request__config_entry__descriptor, &request.n_config, arena);
    }
    return call_api("covey.v1.StoragePools", "CreateStoragePool", &request.base, NULL, arena, err);
}

int ceph__create_pool(int64_t groups, struct arena *arena, struct error *err)
{
    struct settings config = {0};
    settings_set(&config, "ceph.osd.pg_num", arena_printf(arena, "%" PRId64, groups), arena);
    return create_pool(CEPH_POOL, &config, arena, err);
}

int ceph__create_cephfs_pool(int64_t groups, struct arena *arena, struct error *err)
{
    struct settings config = {0};
    settings_set(&config, "cephfs.path", CEPH_FS, arena);
    settings_set(&config, "cephfs.create_missing", "true", arena);
    settings_set(&config, "cephfs.osd_pg_num", arena_printf(arena, "%" PRId64, groups), arena);
    return create_pool(CEPH_FS, &config, arena, err);
}

int ceph__use_pool_by_default(struct arena *arena, struct error *err)
{
    Covey__V1__GetProfileRequest question = COVEY__V1__GET_PROFILE_REQUEST__INIT;
    Covey__V1__UpdateProfileRequest request = COVEY__V1__UPDATE_PROFILE_REQUEST__INIT;
    Covey__V1__Profile *profile = NULL;
    struct device_set devices = {0};
    struct settings config = {0};
    question.name = request.name = "default";
    if (call_api("covey.v1.Profiles", "GetProfile", &question.base, (void *)&profile, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    devices_from_map(&devices, (void *)profile->devices, profile->n_devices, arena);
    settings_from_map(&config, (void *)profile->config, profile->n_config, arena);
    const struct device_settings *root = root_device(&devices);
    if (profile->n_used_by > 0 || root == NULL) {
        return STATUS_OK;
    }
    settings_set(&devices_find(&devices, root->name)->options, "pool", CEPH_POOL, arena);
    request.description = profile->description;
    request.if_match = profile->etag;
    request.config = (Covey__V1__UpdateProfileRequest__ConfigEntry **)settings_to_map(
        &config, &covey__v1__update_profile_request__config_entry__descriptor, &request.n_config, arena);
    request.devices = (Covey__V1__UpdateProfileRequest__DevicesEntry **)devices_to_map(
        &devices, &covey__v1__update_profile_request__devices_entry__descriptor, &request.n_devices, arena);
    return call_api("covey.v1.Profiles", "UpdateProfile", &request.base, NULL, arena, err);
}
