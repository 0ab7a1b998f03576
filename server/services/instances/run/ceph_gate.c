/* See ceph_gate.h. */
#include "ceph_gate.h"

#include "server/core/base/cluster_calls.h"
#include "server/core/base/settings.h"
#include "server/model/storage/storage_keys.h"

enum { ORDER_MS = 120 * 1000, POLL_MS = 2000, POLL_MS_MAX = 20 * 1000 };

static enum ceph_service needed_by_pool(struct ceph_gate *gate, const char *name)
{
    for (size_t i = 0; i < gate->pools->n_pools; i++) {
        const Covey__V1__StoragePool *pool = gate->pools->pools[i];
        if (str_eq(pool->name, name) && words_contain("ceph cephfs", pool->driver)) {
            return str_eq(pool->driver, "cephfs") ? CEPH_SERVES_CEPHFS : CEPH_SERVES_RBD;
        }
    }
    return CEPH_SERVES_NOTHING;
}

/* Without the list of pools, every instance may need Ceph. */
static enum ceph_service needed_by_instance(struct ceph_gate *gate, const Covey__V1__Instance *instance)
{
    Covey__V1__ListStoragePoolsRequest request = COVEY__V1__LIST_STORAGE_POOLS_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    struct device_set devices = {0};
    enum ceph_service needed = CEPH_SERVES_NOTHING;
    request.recursion = 1;
    if (gate->pools == NULL) {
        if (ask_cluster(NULL, "covey.v1.StoragePools", "ListStoragePools", &request.base, &answer, gate->arena,
                        ERROR_IGNORED) != STATUS_OK) {
            return CEPH_SERVES_CEPHFS;
        }
        gate->pools = (Covey__V1__ListStoragePoolsResponse *)answer;
    }
    devices_from_map(&devices, (void *)instance->expanded_devices, instance->n_expanded_devices, gate->arena);
    for (size_t i = 0; i < devices.count; i++) {
        const enum ceph_service one = needed_by_pool(gate, settings_get(&devices.items[i].options, "pool"));
        needed = one > needed ? one : needed;
    }
    return needed;
}

static bool wait_until(struct ceph_gate *gate, enum ceph_service needed, int64_t end_ms)
{
    for (int64_t pause_ms = POLL_MS;; pause_ms += pause_ms < POLL_MS_MAX ? POLL_MS / 2 : 0) {
        const enum ceph_service served = ceph_current_service();
        gate->served = served > gate->served ? served : gate->served;
        if (served >= needed) {
            return true;
        }
        if (pause_ms == POLL_MS) {
            log_info("instances.autostart", "text=\"waiting for %s\"", served == CEPH_SERVES_RBD ? "CephFS" : "Ceph");
        }
        if (time_mono_ms() >= end_ms || !background_pause(pause_ms)) {
            return false;
        }
    }
}

bool ceph_gate_admits(struct ceph_gate *gate, const Covey__V1__Instance *instance)
{
    if (gate->served == CEPH_SERVES_CEPHFS || !ceph_is_managed()) {
        gate->served = CEPH_SERVES_CEPHFS;
        return true;
    }
    const enum ceph_service needed = needed_by_instance(gate, instance);
    if (needed <= gate->served) {
        return true;
    }
    if (gate->ordered_until_ms == 0) {
        gate->ordered_until_ms = time_mono_ms() + ORDER_MS;
    }
    return time_mono_ms() < gate->ordered_until_ms && wait_until(gate, needed, gate->ordered_until_ms);
}

bool ceph_gate_wait(struct ceph_gate *gate)
{
    return wait_until(gate, gate->served == CEPH_SERVES_NOTHING ? CEPH_SERVES_RBD : CEPH_SERVES_CEPHFS, INT64_MAX);
}
