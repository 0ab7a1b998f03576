/* See delivery.h. */
#include "delivery.h"

#include "covey/internal/v1/change.call.h"
#include "host_spec.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/features.h"
#include "server/services/volumes/attach.h"
#include "time_limits.h"

/* The reconciler has claimed the instance, so it must not wait long for work that only the host knows of. */
enum { HOST_BUSY_MS = 1000 };

static struct agent_route route(const struct delivery *delivery)
{
    const uint64_t member = delivery->instance->member;
    return to_agent_as_leader(member, delivery->arena, APPLY_CALL_MS + machine_extra_ms(delivery->spec, member));
}

static uint32_t busy_wait_ms(const struct delivery *delivery)
{
    return delivery->may_be_withdrawn ? APPLY_CALL_MS / 4 * 3 : HOST_BUSY_MS;
}

/* A lost call is repeated, so no error proves that the host has done nothing. */
static void note_failed_call(struct delivery *delivery, unsigned parts, const struct error *err)
{
    const bool is_lost = err->code == STATUS_UNAVAILABLE || err->code == STATUS_DEADLINE_EXCEEDED ||
                         err->code == STATUS_UNKNOWN || err->code == STATUS_CANCELLED;
    delivery->touched |= parts;
    delivery->is_unanswered |= is_lost && err->cause != CAUSE_BUSY;
}

static int send_to_current_version(struct delivery *delivery, unsigned parts, struct error *err)
{
    Covey__Internal__V1__ApplyChangeRequest request = COVEY__INTERNAL__V1__APPLY_CHANGE_REQUEST__INIT;
    Covey__Internal__V1__ApplyChangeResponse *response = NULL;
    request.spec = delivery->spec;
    request.parts = parts;
    request.generation = delivery->generation;
    request.may_be_withdrawn = delivery->may_be_withdrawn;
    request.chooses_id_map = delivery->chooses_id_map;
    request.busy_wait_ms = busy_wait_ms(delivery);
    if (change_agent_apply_change(route(delivery), &request, &response, err) != STATUS_OK) {
        note_failed_call(delivery, parts, err);
        return (int)err->code;
    }
    delivery->applied |= response->applied_parts;
    delivery->touched |= response->applied_parts;
    delivery->newer_generation = response->newer_generation;
    changes_from_map(&delivery->keys, response->volatile_, response->n_volatile_, delivery->arena);
    const Covey__Internal__V1__ChangeFailure *failure = response->failure;
    if (failure == NULL) {
        return STATUS_OK;
    }
    delivery->touched |= failure->part;
    return error_because(err, (enum error_cause)failure->cause, (enum status)failure->code, "%s", failure->text);
}

/* ---- members before version 0.4, which need a call for each part ---- */

/* The host resizes the root disk if the specification has that device, and always applies the limits. */
static int call_apply_instances(const struct delivery *delivery, enum change_part part,
                                Covey__Internal__V1__InstanceKeys **keys, struct error *err)
{
    const struct instance *instance = delivery->instance;
    const struct device_settings *root = root_device(&instance->expanded.devices);
    struct device_set devices = {0};
    if (part == CHANGE_SIZE && root != NULL) {
        devices_add(&devices, root->name, delivery->arena)->options = root->options;
    }
    Covey__Internal__V1__InstanceSpec *spec =
        host_spec_create(instance, &instance->expanded.config, &devices, delivery->arena);
    Covey__Internal__V1__ApplyInstancesRequest request = COVEY__INTERNAL__V1__APPLY_INSTANCES_REQUEST__INIT;
    spec->pool = delivery->spec->pool;
    request.specs = &spec;
    request.n_specs = 1;
    request.busy_wait_ms = busy_wait_ms(delivery);
    return agent_apply_instances(route(delivery), &request, delivery->chooses_id_map ? keys : NULL, err);
}

static int send_part(struct delivery *delivery, enum change_part part, struct error *err)
{
    const struct instance *instance = delivery->instance;
    Covey__Internal__V1__InstanceKeys *keys = NULL;
    const int status = part == CHANGE_DEVICES ? agent_follow_devices(route(delivery), delivery->spec, &keys, err)
                                              : call_apply_instances(delivery, part, &keys, err);
    if (status == STATUS_UNIMPLEMENTED && code_alive(instance_live_status(instance, delivery->spec, delivery->arena))) {
        return error_because(err, CAUSE_UPGRADE_PENDING, STATUS_FAILED_PRECONDITION,
                             "%s of running instances can be changed when member \"%s\" is upgraded",
                             part == CHANGE_DEVICES ? "Devices" : "Limits", instance->member_name);
    }
    if (status != STATUS_OK && status != STATUS_UNIMPLEMENTED) {
        note_failed_call(delivery, part, err);
        return status;
    }
    if (keys != NULL) {
        changes_from_map(&delivery->keys, keys->volatile_, keys->n_volatile_, delivery->arena);
    }
    delivery->applied |= part;
    delivery->touched |= part;
    return STATUS_OK;
}

static int send_to_earlier_version(struct delivery *delivery, unsigned parts, struct error *err)
{
    int status = STATUS_OK;
    for (unsigned part = CHANGE_LIMITS; part <= CHANGE_SIZE; part <<= 1) {
        struct error why = ERROR_INIT;
        if ((parts & part) == 0 || send_part(delivery, (enum change_part)part, &why) == STATUS_OK) {
            continue;
        }
        if (status == STATUS_OK) {
            *err = why;
            status = (int)why.code;
        }
        if (delivery->may_be_withdrawn || delivery->is_unanswered) {
            break;
        }
    }
    return status;
}

/* ---- all versions ---- */

/* A new leader may not have heard of a start yet, so only the host can confirm that an instance is stopped. */
static int confirm_stopped(const struct delivery *delivery, bool *is_stopped, struct error *err)
{
    const struct instance *instance = delivery->instance;
    Covey__V1__InstanceState *state = NULL;
    *is_stopped = false;
    if (code_alive(instance_status(the_daemon, instance->member, instance->project, instance->name, NULL))) {
        return STATUS_OK;
    }
    if (agent_get_instance_state(route(delivery), delivery->spec, &state, err) != STATUS_OK) {
        return (int)err->code;
    }
    *is_stopped = state->status_code == CODE_STOPPED;
    return STATUS_OK;
}

static int send_parts(struct delivery *delivery, unsigned parts, struct error *err)
{
    if (parts == 0) {
        return STATUS_OK;
    }
    return feature_is_on_member(FEATURE_CHANGE_AGENT, delivery->instance->member)
               ? send_to_current_version(delivery, parts, err)
               : send_to_earlier_version(delivery, parts, err);
}

int delivery__send(struct delivery *delivery, struct error *err)
{
    AUTO(volumes_attach_end) struct volume_attachment volumes = {0};
    const unsigned others = delivery->parts & ~(unsigned)CHANGE_DEVICES;
    bool is_stopped = false;
    if (others == delivery->parts) {
        return send_parts(delivery, others, err);
    }
    if (confirm_stopped(delivery, &is_stopped, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_stopped) { /* it must not take its volumes from other members */
        delivery->applied |= CHANGE_DEVICES;
        return send_parts(delivery, others, err);
    }
    if (volumes_attach_begin(delivery->spec, delivery->instance->member, NULL, delivery->arena, &volumes, err) ==
        STATUS_OK) {
        return send_parts(delivery, delivery->parts, err);
    }
    if (!delivery->may_be_withdrawn) { /* the next pass reports what is left of these */
        send_parts(delivery, others, ERROR_IGNORED);
    }
    return (int)err->code;
}
