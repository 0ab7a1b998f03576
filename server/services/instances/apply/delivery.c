/* See delivery.h. */
#include "delivery.h"

#include "covey/internal/v1/change.call.h"
#include "host_spec.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/services/volumes/attach.h"
#include "time_limits.h"

/* The reconciler has claimed the instance, so it must not wait long for work that only the host knows of. */
enum { HOST_BUSY_MS = 1000 };

bool apply__is_temporary(const struct error *err)
{
    return err->code == STATUS_UNAVAILABLE || err->code == STATUS_DEADLINE_EXCEEDED || err->code == STATUS_UNKNOWN ||
           err->code == STATUS_CANCELLED || err->cause == CAUSE_BUSY || err->cause == CAUSE_IN_PROGRESS;
}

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

/* The host knows only the text of the leader's reason for a volume that cannot be attached. */
static int failure_to_error(const struct delivery *delivery, const Covey__Internal__V1__ChangeFailure *failure,
                            struct error *err)
{
    for (size_t i = 0; i < delivery->refusal_count && failure->part == CHANGE_DEVICES; i++) {
        if (str_eq(delivery->refusals[i].device, failure->name)) {
            *err = delivery->refusals[i].why;
            return (int)err->code;
        }
    }
    return error_because(err, (enum error_cause)failure->cause, (enum status)failure->code, "%s", failure->text);
}

static void note_left(struct delivery *delivery, const Covey__Internal__V1__ChangeFailure *failure)
{
    struct error why = ERROR_INIT;
    const bool lasts = failure->code != STATUS_OK && failure_to_error(delivery, failure, &why) != STATUS_OK &&
                       !apply__is_temporary(&why);
    delivery->left = arena_grow(delivery->arena, delivery->left, delivery->left_count, sizeof *delivery->left);
    delivery->left[delivery->left_count++] =
        (struct left_item){.part = (enum change_part)failure->part,
                           .name = failure->name,
                           .error = lasts ? arena_strdup(delivery->arena, why.text) : NULL,
                           .needs_stop = why.cause == CAUSE_RUNNING,
                           .is_absent = failure->is_absent != 0};
}

static int send_parts(struct delivery *delivery, unsigned parts, struct error *err)
{
    if (parts == 0) {
        return STATUS_OK;
    }
    Covey__Internal__V1__ApplyChangeRequest request = COVEY__INTERNAL__V1__APPLY_CHANGE_REQUEST__INIT;
    Covey__Internal__V1__ApplyChangeResponse *response = NULL;
    request.spec = delivery->spec;
    request.parts = parts;
    request.generation = delivery->generation;
    request.may_be_withdrawn = delivery->may_be_withdrawn;
    request.chooses_id_map = delivery->chooses_id_map;
    request.busy_wait_ms = busy_wait_ms(delivery);
    request.requested = delivery->requested;
    if (change_agent_apply_change(route(delivery), &request, &response, err) != STATUS_OK) {
        note_failed_call(delivery, parts, err);
        return (int)err->code;
    }
    delivery->applied |= response->applied_parts;
    delivery->examined |= response->applied_parts | response->examined_parts;
    delivery->touched |= delivery->examined;
    delivery->is_stopped |= response->is_stopped != 0;
    for (size_t i = 0; i < response->n_left; i++) {
        note_left(delivery, response->left[i]);
    }
    delivery->newer_generation = response->newer_generation;
    changes_from_map(&delivery->keys, response->volatile_, response->n_volatile_, delivery->arena);
    const Covey__Internal__V1__ChangeFailure *failure = response->failure;
    if (failure == NULL) {
        return STATUS_OK;
    }
    delivery->touched |= failure->part;
    return failure_to_error(delivery, failure, err);
}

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

static void refuse_volume(struct delivery *delivery, Covey__Internal__V1__DeviceVolume *volume, const struct error *why)
{
    volume->busy = arena_strdup(delivery->arena, why->text);
    delivery->refusals =
        arena_grow(delivery->arena, delivery->refusals, delivery->refusal_count, sizeof *delivery->refusals);
    delivery->refusals[delivery->refusal_count++] = (struct volume_refusal){volume->device, *why};
}

/* Makes the host refuse the volumes that cannot be attached now. Returns whether there are any. */
static bool refuse_unavailable_volumes(struct delivery *delivery)
{
    for (size_t i = 0; i < delivery->spec->n_volumes; i++) {
        AUTO(volumes_attach_end) struct volume_attachment trial = {0};
        Covey__Internal__V1__InstanceSpec alone = *delivery->spec;
        struct error why = ERROR_INIT;
        alone.volumes = &delivery->spec->volumes[i];
        alone.n_volumes = 1;
        alone.automatic_start = true; /* the caller has waited already */
        if (volumes_attach_begin(&alone, delivery->instance->member, NULL, delivery->arena, &trial, &why) !=
            STATUS_OK) {
            refuse_volume(delivery, alone.volumes[0], &why);
        }
    }
    return delivery->refusal_count > 0;
}

/* A volume that cannot be attached holds up only its own device. */
static int claim_volumes(struct delivery *delivery, struct volume_attachment *volumes, struct error *err)
{
    const uint64_t member = delivery->instance->member;
    const int status = volumes_attach_begin(delivery->spec, member, NULL, delivery->arena, volumes, err);
    if (status == STATUS_OK || err->not_leader) {
        return status;
    }
    volumes_attach_end(volumes);
    if (!refuse_unavailable_volumes(delivery)) {
        return status;
    }
    *err = (struct error)ERROR_INIT;
    return volumes_attach_begin(delivery->spec, member, NULL, delivery->arena, volumes, err);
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
        delivery->is_stopped = true;
        return send_parts(delivery, others, err);
    }
    if (claim_volumes(delivery, &volumes, err) == STATUS_OK) {
        return send_parts(delivery, delivery->parts, err);
    }
    if (!delivery->may_be_withdrawn) { /* the next pass reports what is left of these */
        send_parts(delivery, others, ERROR_IGNORED);
    }
    return (int)err->code;
}
