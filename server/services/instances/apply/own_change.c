/* See own_change.h. */
#include "own_change.h"

#include "change_job.h"
#include "disk_size.h"
#include "host_spec.h"
#include "pass.h"
#include "proto/rpc/response_warnings.h"
#include "server/core/base/change.h"
#include "server/core/base/rehearsal.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/instances/read/snapshots.h"
#include "server/services/volumes/bindings.h"
#include <stdlib.h>
#include <string.h>

static const char withdrawal_step[] = "withdraw";

int own_change_begin(struct sql *sql, struct own_change *change, const struct instance *before, struct arena *arena,
                     struct error *err)
{
    *change = (struct own_change){.before = before};
    if (pending_read(sql, before->id, arena, &change->pending, err) != STATUS_OK) {
        return (int)err->code;
    }
    change->former_parts = change->pending.parts;
    return STATUS_OK;
}

int own_change_end(struct sql *sql, struct own_change *change, const struct spec *expanded, bool is_running,
                   struct arena *arena, struct error *err)
{
    const struct spec *former = &change->before->expanded;
    const enum power_state power = change->before->power.state;
    struct instance *after = NULL;
    change->parts = is_running ? change_parts(former, expanded) : change_parts_when_stopped(former, expanded);
    if (change_affects_id_map(former, expanded)) {
        change->parts |= CHANGE_LIMITS;
    }
    /* The reconciler finds out whether an instance that should run is really stopped. */
    const bool may_run = power_should_run(power) || power_awaits_exit(power);
    const unsigned parts = change->parts | (may_run ? change_parts(former, expanded) : 0);
    if (parts == 0) {
        return STATUS_OK;
    }
    if (pending_raise(sql, &change->pending, parts, &former->devices, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A stopped instance has no limits and devices that could be in effect instead. */
    const struct stored_change stored = {former, expanded, is_running ? parts : parts & CHANGE_SIZE,
                                         change->pending.generation};
    if (items__record_change(sql, change->before->id, &stored, arena, err) != STATUS_OK ||
        instance_load_id(sql, change->before->id, arena, &after, err) != STATUS_OK) {
        return (int)err->code;
    }
    change->after = after;
    return STATUS_OK;
}

/* ---- the withdrawal, which keeps what other requests have written since ---- */

static void revert_keys(struct settings *config, const struct settings *listed, const struct own_change *change,
                        struct arena *arena)
{
    for (size_t i = 0; i < listed->count; i++) {
        const char *key = listed->items[i].key;
        if (str_eq(settings_get(config, key), settings_get(&change->after->own.config, key))) {
            settings_set(config, key, settings_get(&change->before->own.config, key), arena);
        }
    }
}

static void revert_devices(struct device_set *devices, const struct device_set *listed, const struct own_change *change,
                           struct arena *arena)
{
    for (size_t i = 0; i < listed->count; i++) {
        const char *name = listed->items[i].name;
        const struct device_settings *former = devices_find(&change->before->own.devices, name);
        if (!device_is_same(devices_find(devices, name), devices_find(&change->after->own.devices, name))) {
            continue;
        }
        devices_remove(devices, name);
        if (former != NULL) {
            struct device_settings *device = devices_add(devices, name, arena);
            settings_overlay(&device->options, &former->options, arena);
            device->binding = former->binding;
        }
    }
}

static bool has_same_profiles(const struct instance *a, const struct instance *b)
{
    return a->profile_count == b->profile_count &&
           (a->profile_count == 0 ||
            memcmp(a->profile_ids, b->profile_ids, a->profile_count * sizeof *a->profile_ids) == 0);
}

static struct instance revert(const struct instance *now, const struct own_change *change, struct arena *arena)
{
    const struct instance *before = change->before, *after = change->after;
    struct instance next = *now;
    next.own = (struct spec){0};
    spec_overlay(&next.own, &now->own, arena);
    revert_keys(&next.own.config, &before->own.config, change, arena);
    revert_keys(&next.own.config, &after->own.config, change, arena);
    revert_devices(&next.own.devices, &before->own.devices, change, arena);
    revert_devices(&next.own.devices, &after->own.devices, change, arena);
    if (has_same_profiles(now, after)) {
        next.profile_ids = before->profile_ids;
        next.profile_count = before->profile_count;
    }
    next.description = str_eq(now->description, after->description) ? before->description : now->description;
    next.ephemeral = now->ephemeral == after->ephemeral ? before->ephemeral : now->ephemeral;
    next.architecture = now->architecture == after->architecture ? before->architecture : now->architecture;
    return next;
}

struct withdrawal {
    const struct own_change *change;
    unsigned touched;
    const struct error *failure;
    struct arena *arena;
};

/* Another request may have taken an address, a volume or the quota that the former configuration needs. */
static int admit_former(struct sql *sql, const struct instance *now, struct instance *next, struct arena *arena,
                        struct error *err)
{
    for (size_t i = 0; i < next->own.devices.count; i++) { /* a detached volume may have been renamed or deleted */
        struct device_settings *device = &next->own.devices.items[i];
        if (disk_volume(device) > 0 && disk_follow_volume(sql, device, disk_volume(device), arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    struct instance admitted = *next;
    admitted.own = (struct spec){0};
    spec_overlay(&admitted.own, &next->own, arena);
    const struct admission admission = {.change = "instance update", .now = now, .next = &admitted, .admin = true};
    if (admission_check(sql, &admission, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    next->expanded = admitted.expanded;
    return STATUS_OK;
}

static int write_withdrawal(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct withdrawal *in = ud;
    struct instance *now = NULL;
    struct pending pending;
    if (instance_load_id(sql, in->change->before->id, in->arena, &now, err) != STATUS_OK ||
        pending_read(sql, now->id, in->arena, &pending, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct instance next = revert(now, in->change, in->arena);
    if (admit_former(sql, now, &next, in->arena, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE instances SET description = ?2, ephemeral = ?3, architecture = ?4 WHERE id = ?1",
                 "isii", now->id, next.description, (int64_t)next.ephemeral, next.architecture) != STATUS_OK ||
        instance_store_profiles(sql, now, next.profile_ids, next.profile_count, err) != STATUS_OK ||
        spec_store(sql, "instance", now->id, &next.own, in->arena, err) != STATUS_OK ||
        disks_store(sql, now->id, &next.expanded.devices, err) != STATUS_OK ||
        instance_nics_hook(sql, NIC_CHANGE, now->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    guest_emit_keys(now->project, now->name, &now->expanded.config, &next.expanded.config);
    if (pending.generation == in->change->pending.generation) { /* no profile has changed since */
        pending.parts = in->change->former_parts;
    }
    buf_printf(result, "%d %d %s", (int)in->failure->code, (int)in->failure->cause, in->failure->text);
    const unsigned shrink = change_parts_when_stopped(&now->expanded, &next.expanded) & CHANGE_SHRINK;
    if (pending_raise(sql, &pending, in->touched | shrink, NULL, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct stored_change undone = {&now->expanded, &next.expanded, in->change->parts, pending.generation};
    return items__record_change(sql, now->id, &undone, in->arena, err);
}

static int say_saved(struct error *err)
{
    return error_prefix(err, "The change is saved, but is not in effect yet");
}

/* *err has the failure of the pass, and keeps it. */
static int withdraw(struct rpc_call *call, const struct own_change *change, const struct apply_pass *failed,
                    struct error *err)
{
    static const struct change_kind kind = {.step = withdrawal_step, .write = write_withdrawal};
    struct withdrawal in = {.change = change, .touched = failed->touched, .failure = err, .arena = rpc_arena(call)};
    struct error why = ERROR_INIT;
    crash_point("change:failed");
    if (change_write(call, &kind, &in, NULL, NULL, &why) != STATUS_OK) {
        log_warn("instance.withdraw", "instance=%s error=\"%s\"", change->before->name, why.text);
        if (why.not_leader || why.code == STATUS_UNKNOWN) {
            *err = why;
            return (int)err->code;
        }
        return say_saved(err);
    }
    crash_point("change:withdrawn");
    struct apply_pass undo = {.instance = change->before->id, .parts = failed->touched, .chooses_id_map = true};
    if (!failed->is_unanswered && apply_now(&undo, rpc_arena(call), &why) != STATUS_OK) {
        log_warn("instance.undo", "instance=%s error=\"%s\"", change->before->name, why.text);
    }
    return (int)err->code;
}

/* A disk that has grown cannot shrink again, so its former size must not be restored. */
static bool may_have_grown(const struct own_change *change, const struct apply_pass *failed, struct arena *arena)
{
    const struct instance *before = change->before;
    struct instance *now = NULL;
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    if ((failed->touched & CHANGE_SIZE) == 0) {
        return false;
    }
    if (failed->is_unanswered) {
        return true;
    }
    if (before->type != INSTANCE_TYPE_MACHINE || (change->parts & CHANGE_SHRINK) != 0) {
        return false;
    }
    return instance_find(before->project, before->name, arena, &now, &spec, ERROR_IGNORED) != STATUS_OK ||
           disk_size_if_larger(before, before->member, root_volume(spec, arena), arena) != 0;
}

int own_change_apply(struct rpc_call *call, struct own_change *change, struct error *err)
{
    if (change->after == NULL || rehearsal_active()) {
        return STATUS_OK;
    }
    const unsigned parts = change->parts & CHANGE_ALL;
    const struct spec *before = &change->before->expanded, *after = &change->after->expanded;
    Covey__Internal__V1__ChangedItems *requested = change_items_message(before, after, rpc_arena(call));
    requested->keeps_disks = change_job_kind(before, after) == JOB_ADJUST;
    struct apply_pass pass = {.instance = change->before->id,
                              .parts = parts,
                              .may_be_withdrawn = true,
                              .chooses_id_map = true,
                              .requested = requested};
    struct error why = ERROR_INIT;
    crash_point("change:stored");
    /* If only the record of the pass has failed, the reconciler repeats the pass. */
    if (parts == 0 || apply_now(&pass, rpc_arena(call), &why) == STATUS_OK || pass.is_delivered) {
        return STATUS_OK;
    }
    if (pass.awaits_backup) {
        rpc_warn(call, "The new size is saved, and will be applied when the instance's backup has ended.");
        return STATUS_OK;
    }
    *err = why;
    if (err->not_leader) {
        return (int)err->code;
    }
    if (may_have_grown(change, &pass, rpc_arena(call))) {
        return say_saved(err);
    }
    return withdraw(call, change, &pass, err);
}

/* ---- repeated calls ---- */

static int refuse_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return error_set(err, STATUS_NOT_FOUND, "This write has not been made");
}

bool own_change_was_written(struct rpc_call *call, const char *step, struct buf *result)
{
    const struct change_kind probe = {.step = step, .write = refuse_write};
    return change_write(call, &probe, NULL, result, NULL, ERROR_IGNORED) == STATUS_OK;
}

int own_change_resume(struct rpc_call *call, const struct instance *instance, struct error *err)
{
    AUTO(buf_free) struct buf failure = {0};
    if (!own_change_was_written(call, withdrawal_step, &failure) || failure.data == NULL) {
        return instance->pending != 0 ? apply_wait(call, &instance, 1, err) : STATUS_OK;
    }
    char *text = NULL;
    const long code = strtol(failure.data, &text, 10);
    const long cause = strtol(text, &text, 10);
    apply_wait(call, &instance, 1, ERROR_IGNORED); /* a failed undo is a condition */
    return error_because(err, (enum error_cause)cause, (enum status)code, "%s", text + 1);
}
