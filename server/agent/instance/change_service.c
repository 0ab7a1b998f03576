/* The handlers that check and apply changes of an instance's configuration. They run on the agent's worker threads and
 * may block. */
#include "covey/internal/v1/change.rpc.h"
#include "instance.h"
#include "server/agent/devices/device_change.h"
#include "server/agent/devices/devices.h"
#include "server/agent/devices/takeover.h"
#include "server/agent/registry/registry.h"
#include "server/agent/storage/idmaps.h"
#include "server/agent/storage/root_check.h"
#include "server/model/instances/change_parts.h"
#include <stdcountof.h>

typedef Covey__Internal__V1__ApplyChangeRequest ApplyChangeRequest;
typedef Covey__Internal__V1__ApplyChangeResponse ApplyChangeResponse;
typedef Covey__Internal__V1__ChangeFailure ChangeFailure;
typedef Covey__Internal__V1__CheckChangesResponse CheckChangesResponse;
typedef Covey__Internal__V1__InstanceKeys InstanceKeys;
typedef Covey__Internal__V1__PoolGrowth PoolGrowth;

/* ---- checks ---- */

static int64_t *growth_of(CheckChangesResponse *out, const char *pool, struct arena *arena)
{
    for (size_t i = 0; i < out->n_growth; i++) {
        if (str_eq(out->growth[i]->pool, pool)) {
            return &out->growth[i]->bytes;
        }
    }
    PoolGrowth *added = arena_alloc(arena, sizeof *added);
    covey__internal__v1__pool_growth__init(added);
    added->pool = arena_strdup(arena, pool);
    out->growth = (PoolGrowth **)arena_grow(arena, (void *)out->growth, out->n_growth, sizeof(void *));
    out->growth[out->n_growth++] = added;
    return &added->bytes;
}

static int check_change(struct host *host, const Covey__Internal__V1__CheckedChange *change, CheckChangesResponse *out,
                        struct arena *arena, struct error *err)
{
    const InstanceSpec *spec = change->spec;
    if (instances__check_spec(spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool runs = instances__alive(instances__status(host, spec, NULL));
    if (instances__check_change(host, spec, change->changed, runs, err) != STATUS_OK ||
        takeover__check_new(host, spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change->resizes && spec->pool != NULL
               ? root_check__size(host, spec, runs, growth_of(out, spec->pool->name, arena), err)
               : STATUS_OK;
}

static int check_changes(struct rpc_call *call, const Covey__Internal__V1__CheckChangesRequest *request,
                         CheckChangesResponse **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    CheckChangesResponse *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__check_changes_response__init(out);
    for (size_t i = 0; i < request->n_growth; i++) {
        *growth_of(out, request->growth[i]->pool, arena) =
            request->growth[i]->bytes > 0 ? request->growth[i]->bytes : 0;
    }
    for (size_t i = 0; i < request->n_changes; i++) {
        if (check_change(ud, request->changes[i], out, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    *response = out;
    return STATUS_OK;
}

/* ---- applying ---- */

struct change {
    const ApplyChangeRequest *request;
    const struct host_job *job;
    bool is_running;
    struct arena *arena;
    ApplyChangeResponse *out;
};

static void add_keys(const struct change *change, const InstanceKeys *keys)
{
    ApplyChangeResponse *out = change->out;
    for (size_t i = 0; keys != NULL && i < keys->n_volatile_; i++) {
        Covey__Internal__V1__ApplyChangeResponse__VolatileEntry *entry = arena_alloc(change->arena, sizeof *entry);
        covey__internal__v1__apply_change_response__volatile_entry__init(entry);
        entry->key = keys->volatile_[i]->key;
        entry->value = keys->volatile_[i]->value;
        out->volatile_ = (Covey__Internal__V1__ApplyChangeResponse__VolatileEntry **)arena_grow(
            change->arena, (void *)out->volatile_, out->n_volatile_, sizeof(void *));
        out->volatile_[out->n_volatile_++] = entry;
    }
}

static ChangeFailure *describe_failure(const struct change *change, enum change_part part,
                                       const struct item_failure *item)
{
    ChangeFailure *failure = arena_alloc(change->arena, sizeof *failure);
    covey__internal__v1__change_failure__init(failure);
    failure->part = part;
    failure->code = item->why.code;
    failure->cause = item->why.cause;
    failure->text = arena_strdup(change->arena, item->why.text);
    failure->name = (char *)(item->name != NULL ? item->name : "");
    failure->is_absent = item->is_absent;
    return failure;
}

static void note_failure(const struct change *change, enum change_part part, const struct item_failure *item)
{
    if (change->out->failure == NULL) {
        change->out->failure = describe_failure(change, part, item);
    }
}

/* The part is in effect, except for these items. Their failures are the call's only if they `count`. */
static void note_examined(const struct change *change, enum change_part part, const struct item_failures *left,
                          bool count)
{
    ApplyChangeResponse *out = change->out;
    out->examined_parts |= part;
    out->applied_parts |= left->count == 0 ? part : 0;
    for (size_t i = 0; i < left->count; i++) {
        out->left = (ChangeFailure **)arena_grow(change->arena, (void *)out->left, out->n_left, sizeof(void *));
        out->left[out->n_left++] = describe_failure(change, part, &left->items[i]);
        if (count && left->items[i].why.code != STATUS_OK) {
            note_failure(change, part, &left->items[i]);
        }
    }
}

static void apply_limits(const struct change *change)
{
    const ApplyChangeRequest *request = change->request;
    struct item_failures left = {0};
    InstanceKeys *keys = NULL;
    if (change->is_running) {
        crash_point("change:limits");
        instances__apply_limits(change->job, request->spec, request->requested, change->arena, &left);
    }
    note_examined(change, CHANGE_LIMITS, &left, true);
    if (request->chooses_id_map && (change->out->failure == NULL || !request->may_be_withdrawn)) {
        idmap__next(change->job->host, request->spec, change->arena, &keys);
        add_keys(change, keys);
    }
}

static void apply_devices(const struct change *change)
{
    const ApplyChangeRequest *request = change->request;
    struct device_change devices = {.spec = request->spec,
                                    .has_request = request->may_be_withdrawn != 0,
                                    .requested = request->requested,
                                    .arena = change->arena};
    struct item_failure whole = {.why = ERROR_INIT};
    if (change->is_running) {
        crash_point("change:devices");
        if (devices__apply(change->job, &devices, &whole.why) != STATUS_OK) {
            whole.name = devices.refused;
            note_failure(change, CHANGE_DEVICES, &whole);
            return;
        }
    }
    add_keys(change, devices.keys);
    note_examined(change, CHANGE_DEVICES, &devices.failures, !devices.has_request);
}

static void apply_size(const struct change *change)
{
    struct item_failure size = {.name = CHANGE_SIZE_NAME, .why = ERROR_INIT};
    crash_point("change:size");
    const int status = instances__resize_root(change->job, change->request->spec, change->is_running, &size.why);
    note_examined(change, CHANGE_SIZE, &(struct item_failures){&size, status != STATUS_OK ? 1 : 0}, true);
}

/* This cannot be undone, so it follows everything that may fail. */
static void remove_unused_tpms(const struct host_job *job, const InstanceSpec *spec, struct arena *arena)
{
    struct device_view view = {
        .host = job->host, .runtime = job->instance->runtime, .spec = spec, .key = job->instance->key, .arena = arena};
    view.devices = config__devices(spec, arena, &view.count);
    tpms__tidy(&view);
}

static void apply_parts(const struct change *change)
{
    const ApplyChangeRequest *request = change->request;
    ApplyChangeResponse *out = change->out;
    for (unsigned part = CHANGE_LIMITS; part <= CHANGE_SIZE; part <<= 1) {
        if ((request->parts & part) == 0) {
            continue;
        }
        if (part == CHANGE_LIMITS) {
            apply_limits(change);
        } else if (part == CHANGE_DEVICES) {
            apply_devices(change);
        } else {
            apply_size(change);
        }
        if (out->failure != NULL && request->may_be_withdrawn) {
            return;
        }
    }
    if (change->is_running && (out->applied_parts & CHANGE_DEVICES) != 0) {
        remove_unused_tpms(change->job, request->spec, change->arena);
    }
    crash_point("change:done");
}

/* A running instance may need its member's lease for new devices, as for a start. */
static int admit_devices(struct host *host, const InstanceSpec *spec, struct error *err)
{
    if (instances__check_spec(spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    return instances__alive(instances__status(host, spec, NULL)) && host->config.before_start != NULL
               ? host->config.before_start(host->config.ud, spec, err)
               : STATUS_OK;
}

static enum host_job_kind job_kind_of(const ApplyChangeRequest *request)
{
    const bool keeps_disks =
        request->requested != NULL ? request->requested->keeps_disks != 0 : request->parts == CHANGE_LIMITS;
    return keeps_disks ? HOST_JOB_ADJUST : HOST_JOB_APPLY;
}

static int apply_change(struct rpc_call *call, const ApplyChangeRequest *request, ApplyChangeResponse **response,
                        struct error *err, void *ud)
{
    AUTO(host_job_end) struct host_job *job = NULL;
    const struct host_job_request wanted = {.kind = job_kind_of(request),
                                            .spec = request->spec,
                                            .call = call,
                                            .until_ms = time_mono_ms() + request->busy_wait_ms};
    if (((request->parts & CHANGE_DEVICES) != 0 && admit_devices(ud, request->spec, err) != STATUS_OK) ||
        host_job_begin(ud, wanted, &job, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = instances__status(ud, request->spec, NULL);
    if (!instances__alive(status) && status != INSTANCE_STOPPED) {
        return error_because(err, CAUSE_BUSY, STATUS_UNAVAILABLE, "The instance's state is unknown");
    }
    struct change change = {request, job, instances__alive(status), rpc_arena(call), NULL};
    *response = change.out = arena_alloc(change.arena, sizeof *change.out);
    covey__internal__v1__apply_change_response__init(change.out);
    if (request->generation != 0 && request->generation < job->instance->change_generation) {
        change.out->newer_generation = job->instance->change_generation;
        return STATUS_OK;
    }
    if (request->generation != 0) {
        job->instance->change_generation = request->generation;
    }
    change.out->is_stopped = !change.is_running;
    apply_parts(&change);
    return STATUS_OK;
}

void changes__bind(struct host *host)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_ChangeAgent, CheckChanges, check_changes),
        RPC_METHOD(Internal_ChangeAgent, ApplyChange, apply_change),
    };
    rpc_bind("covey.internal.v1.ChangeAgent", bindings, countof(bindings), host);
}
