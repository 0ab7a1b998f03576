/* See ceph_gate.h. */
#include "ceph_gate.h"

#include "server/core/base/cluster_calls.h"
#include "server/core/base/settings.h"
#include "server/model/storage_keys.h"
#include "server/services/ceph/ceph.h"

enum { ORDER_MS = 120 * 1000, POLL_MS = 2000, POLL_MS_MAX = 20 * 1000 };

static bool is_on_ceph(struct ceph_gate *gate, const char *name)
{
    for (size_t i = 0; i < gate->pools->n_pools; i++) {
        const Covey__V1__StoragePool *pool = gate->pools->pools[i];
        if (str_eq(pool->name, name)) {
            return pool_driver_remote(pool->driver);
        }
    }
    return false;
}

/* Without the list of pools, every instance may need Ceph. */
static bool needs_ceph(struct ceph_gate *gate, const Covey__V1__Instance *instance)
{
    Covey__V1__ListStoragePoolsRequest request = COVEY__V1__LIST_STORAGE_POOLS_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    struct device_set devices = {0};
    request.recursion = 1;
    if (gate->pools == NULL) {
        if (ask_cluster(NULL, "covey.v1.StoragePools", "ListStoragePools", &request.base, &answer, gate->arena,
                        ERROR_IGNORED) != STATUS_OK) {
            return true;
        }
        gate->pools = (Covey__V1__ListStoragePoolsResponse *)answer;
    }
    devices_from_map(&devices, (void *)instance->expanded_devices, instance->n_expanded_devices, gate->arena);
    for (size_t i = 0; i < devices.count; i++) {
        if (is_on_ceph(gate, settings_get(&devices.items[i].options, "pool"))) {
            return true;
        }
    }
    return false;
}

static bool wait_until(struct ceph_gate *gate, int64_t end_ms)
{
    gate->state = CEPH_GATE_CLOSED;
    for (int64_t pause_ms = POLL_MS; !ceph_is_serving(); pause_ms += pause_ms < POLL_MS_MAX ? POLL_MS / 2 : 0) {
        if (pause_ms == POLL_MS) {
            log_info("instances.autostart", "text=\"waiting for Ceph\"");
        }
        if (time_mono_ms() >= end_ms || !background_pause(pause_ms)) {
            return false;
        }
    }
    gate->state = CEPH_GATE_OPEN;
    return true;
}

bool ceph_gate_admits(struct ceph_gate *gate, const Covey__V1__Instance *instance)
{
    if (gate->state == CEPH_GATE_UNASKED && !ceph_is_managed()) {
        gate->state = CEPH_GATE_OPEN;
    }
    if (gate->state == CEPH_GATE_OPEN || !needs_ceph(gate, instance)) {
        return true;
    }
    return gate->state == CEPH_GATE_UNASKED && wait_until(gate, time_mono_ms() + ORDER_MS);
}

bool ceph_gate_wait(struct ceph_gate *gate)
{
    return wait_until(gate, INT64_MAX);
}
