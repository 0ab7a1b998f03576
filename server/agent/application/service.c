/* The handler of covey.internal.v1.ApplicationAgent. It runs on a worker thread. */
#include "application.h"

#include "covey/internal/v1/application.rpc.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/helper.h"
#include "server/model/device_rules.h"

#include <stdcountof.h>
#include <stdlib.h>

static json_t *list_disks(const InstanceSpec *spec, struct arena *arena)
{
    size_t count = 0;
    const struct device *devices = config__devices(spec, arena, &count);
    json_t *paths = json_array();
    for (size_t i = 0; i < count; i++) {
        const char *path = device_get(&devices[i], "path");
        if (str_eq(device_get(&devices[i], "type"), "disk") && device_get(&devices[i], "source") != NULL &&
            path != NULL) {
            json_array_append_new(paths, json_sprintf("/%s", path));
        }
    }
    return paths;
}

static int find_volume_data(struct rpc_call *call, const InstanceSpec *spec, Covey__V1__StringList **response,
                            struct error *err, void *ud)
{
    struct host *host = ud;
    struct arena *arena = rpc_arena(call);
    char *volume = NULL;
    json_t *image = NULL, *answer = NULL;
    bool done = instances__check_spec(spec, err) == STATUS_OK && volumes__root(host, spec, &volume, err) == STATUS_OK &&
                application__read_image(volume, &image, err) == STATUS_OK;
    if (done && json_object_size(json_object_get(image, "volumes")) > 0) {
        json_t *in = json_pack("{s:s, s:I, s:O, s:o}", "volume", volume, "size", (json_int_t)host->map.size, "volumes",
                               json_object_get(image, "volumes"), "disks", list_disks(spec, arena));
        done = host__helper(host, "volume-data", in, HELPER_UNPACK_MS_MAX, &answer, err) == STATUS_OK;
    }
    const json_t *paths = json_object_get(answer, "paths");
    Covey__V1__StringList *out = *response = arena_alloc(arena, sizeof *out);
    covey__v1__string_list__init(out);
    out->values = arena_alloc(arena, (json_array_size(paths) + 1) * sizeof *out->values);
    for (; out->n_values < json_array_size(paths); out->n_values++) {
        out->values[out->n_values] = arena_strdup(arena, json_string_value(json_array_get(paths, out->n_values)));
    }
    json_decref(answer);
    json_decref(image);
    free(volume);
    return done ? STATUS_OK : (int)err->code;
}

void application__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_ApplicationAgent, FindVolumeData, find_volume_data)};
    rpc_bind("covey.internal.v1.ApplicationAgent", bindings, countof(bindings), host);
}
