/* The handlers for pools and single volumes. They run on the agent's worker threads and may block. */
#include "covey/internal/v1/agent.rpc.h"
#include "links.h"
#include "pool_probe.h"
#include "pool_space.h"
#include "proto/core/cleanup.h"
#include "proto/rpc/response_warnings.h"
#include "proto/rpc/rpc.h"
#include "storage.h"
#include "volume_access.h"
#include "volume_descriptions.h"
#include "volume_sizes.h"
#include "volume_visits.h"
#include <stdcountof.h>

enum { BYTES_PER_GIB = 1 << 30 };

static void warn_of_oversized_loop_file(struct rpc_call *call, const struct host *host, const PoolSpec *spec)
{
    struct arena *arena = rpc_arena(call);
    struct loop_shortage *loops = NULL;
    const size_t count = pool_space_find_short_loops(host, arena, &loops);
    for (size_t i = 0; i < count; i++) {
        if (str_eq(loops[i].pool, spec->name)) {
            rpc_warn(call,
                     "The loop file of storage pool \"%s\" has a size of %.1f GiB, but the host's disk has only "
                     "%.1f GiB free for its loop files. Writes in the pool will fail when that disk is full. A pool "
                     "cannot shrink, so watch the disk's free space.",
                     spec->name, (double)loops[i].size_bytes / BYTES_PER_GIB,
                     (double)loops[i].available_bytes / BYTES_PER_GIB);
        }
    }
}

static int create_pool(struct rpc_call *call, const PoolSpec *request, Covey__Internal__V1__PoolResponse **response,
                       struct error *err, void *ud)
{
    const int status = pools__create(ud, request, rpc_arena(call), response, err);
    if (status == STATUS_OK) {
        warn_of_oversized_loop_file(call, ud, request);
    }
    return status;
}

static int delete_pool(struct rpc_call *call, const PoolSpec *request, Covey__V1__Empty **response, struct error *err,
                       void *ud)
{
    volume_sizes__forget(ud, request->name);
    const int status = pools__delete(ud, request, err);
    if (status == STATUS_OK) {
        pool_space__deleted(request->name);
    }
    return status;
}

static int update_pool(struct rpc_call *call, const PoolSpec *request, Covey__V1__Empty **response, struct error *err,
                       void *ud)
{
    const int status = pools__update(ud, request, err);
    if (status == STATUS_OK) {
        warn_of_oversized_loop_file(call, ud, request);
    }
    return status;
}

static int get_pool_resources(struct rpc_call *call, const PoolSpec *request,
                              Covey__V1__StoragePoolResources **response, struct error *err, void *ud)
{
    return pools__resources(ud, request, rpc_arena(call), response, err);
}

static int create_volume(struct rpc_call *call, const VolumeSpec *request, Covey__V1__Empty **response,
                         struct error *err, void *ud)
{
    return volumes__create(ud, request, err);
}

static int name_volumes(struct rpc_call *call, const Covey__Internal__V1__VolumeNames *request,
                        Covey__V1__Empty **response, struct error *err, void *ud)
{
    return links__set(ud, request, err);
}

static int list_volumes(struct rpc_call *call, const PoolSpec *request,
                        Covey__Internal__V1__ListVolumesResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__ListVolumesResponse *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__list_volumes_response__init(out);
    *response = out;
    return volumes__list(ud, request, rpc_arena(call), out, err);
}

static int describe_volumes(struct rpc_call *call, const Covey__Internal__V1__VolumeDescriptions *request,
                            Covey__Internal__V1__DescribeVolumesResponse **response, struct error *err, void *ud)
{
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__describe_volumes_response__init(*response);
    volumes__describe(ud, request, rpc_arena(call), *response);
    return STATUS_OK;
}

static int write_description_part(struct rpc_call *call, const Covey__Internal__V1__DescriptionPart *request,
                                  Covey__V1__Empty **response, struct error *err, void *ud)
{
    return volumes__describe_part(ud, request, err);
}

static int list_unpacked_images(struct rpc_call *call, const PoolSpec *request,
                                Covey__Internal__V1__ListVolumesResponse **response, struct error *err, void *ud)
{
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__list_volumes_response__init(*response);
    return volumes__list_unpacked(ud, request, rpc_arena(call), *response, err);
}

static int get_volume_description(struct rpc_call *call, const VolumeSpec *request,
                                  Covey__Internal__V1__VolumeDescription **response, struct error *err, void *ud)
{
    Covey__Internal__V1__VolumeDescription *out = arena_alloc(rpc_arena(call), sizeof(*out));
    covey__internal__v1__volume_description__init(out);
    *response = out;
    return volumes__description(ud, request, rpc_arena(call), out, err);
}

void storage__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_Agent, CreatePool, create_pool),
        RPC_METHOD(Internal_Agent, DeletePool, delete_pool),
        RPC_METHOD(Internal_Agent, UpdatePool, update_pool),
        RPC_METHOD(Internal_Agent, GetPoolResources, get_pool_resources),
        RPC_METHOD(Internal_Agent, CreateVolume, create_volume),
        RPC_METHOD(Internal_Agent, NameVolumes, name_volumes),
        RPC_METHOD(Internal_Agent, ListVolumes, list_volumes),
        RPC_METHOD(Internal_Agent, DescribeVolumes, describe_volumes),
        RPC_METHOD(Internal_Agent, WriteDescriptionPart, write_description_part),
        RPC_METHOD(Internal_Agent, ListUnpackedImages, list_unpacked_images),
        RPC_METHOD(Internal_Agent, GetVolumeDescription, get_volume_description),
    };
    rpc_bind("covey.internal.v1.Agent", bindings, countof(bindings), host);
    pool_probe__bind(host);
    volume_sizes__bind(host);
    volume_visits__bind(host);
}
