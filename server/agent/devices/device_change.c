/* See device_change.h. */
#include "device_change.h"

#include "device_parts.h"
#include "device_steps.h"
#include "outdated_start.h"
#include "server/agent/registry/registry.h"
#include "server/agent/runtime/unsettled_move.h"
#include "server/model/device_rules.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

struct update {
    struct device_change *change;
    struct device_view view;
    struct device_steps steps;
    struct item_failures undescribed;
};

static const json_t *recorded_options(const struct update *update, const char *device)
{
    return json_object_get(json_object_get(update->steps.record, "options"), device);
}

static bool is_unchanged(const struct update *update, const char *device)
{
    return json_equal(recorded_options(update, device), json_object_get(update->steps.options, device)) != 0;
}

static bool is_requested(const struct update *update, const char *device)
{
    const Covey__Internal__V1__ChangedItems *requested = update->change->requested;
    return update->change->has_request &&
           (requested == NULL || host__name_listed(device, requested->devices, requested->n_devices));
}

/* ---- devices that cannot be described ---- */

/* Returns the devices that could not be described even with the options that the instance has. */
static struct item_failures describe_recorded(const struct update *update)
{
    struct item_failures failures = {0};
    struct device_view view = update->view;
    json_auto_t *parts = json_array();
    view.devices = devices__from_options(json_object_get(update->steps.record, "options"), view.arena, &view.count);
    view.parts = parts;
    view.dry_run = true;
    view.keys = NULL;
    view.key_count = 0;
    devices__describe_each(&view, &failures);
    devices__free_keys(&view);
    return failures;
}

/* A device that has not changed is in effect, even if its source has disappeared since. It counts only if the change of
 * another device breaks it. */
static int sort_undescribed(struct update *update, struct error *err)
{
    const struct item_failures before =
        update->undescribed.count > 0 ? describe_recorded(update) : (struct item_failures){0};
    for (size_t i = 0; i < update->undescribed.count; i++) {
        const struct item_failure *one = &update->undescribed.items[i];
        const bool unchanged = is_unchanged(update, one->name);
        if (unchanged && item_failures__find(&before, one->name) != NULL) {
            continue;
        }
        if (is_requested(update, one->name) || (unchanged && update->change->has_request)) {
            update->change->refused = one->name;
            *err = one->why;
            return (int)err->code;
        }
        item_failures__add(&update->steps.failures, one->name, &one->why, update->view.arena);
    }
    return STATUS_OK;
}

/* ---- the request ---- */

static bool is_block_limit(const struct update *update, const char *name)
{
    const json_t *const lists[] = {update->steps.wanted, json_object_get(update->steps.record, "now")};
    for (size_t k = 0; k < 2; k++) {
        for (size_t i = 0; i < json_array_size(lists[k]); i++) {
            if (str_eq(part_text(json_array_get(lists[k], i), "block"), name)) {
                return true;
            }
        }
    }
    return false;
}

/* Whether only the change of another device or of a key makes its parts differ. */
static bool is_dependent(const struct update *update, const char *device)
{
    const json_t *record = update->steps.record;
    return (is_unchanged(update, device) || is_block_limit(update, device)) &&
           json_object_get(json_object_get(record, "failures"), device) == NULL &&
           !parts__have_device(json_object_get(record, "missing"), device);
}

static int change_requested(struct update *update, struct error *err)
{
    json_auto_t *differing = device_steps__differing(&update->steps);
    json_auto_t *devices = json_object();
    const char *device = NULL;
    json_t *value = NULL;
    json_object_foreach(differing, device, value)
    {
        if (is_requested(update, device) || is_dependent(update, device)) {
            json_object_set(devices, device, value);
        }
    }
    return json_object_size(devices) > 0 ? device_steps__together(&update->steps, devices, err) : STATUS_OK;
}

/* ---- the results ---- */

/* The limits of a block device belong to all disks that have any. */
static void report_failure(struct update *update, const struct item_failure *failure)
{
    struct item_failures *out = &update->change->failures;
    const struct device_view *view = &update->view;
    bool is_reported = false;
    for (size_t i = 0; i < view->count && is_block_limit(update, failure->name); i++) {
        if (disk_limits__apply_to(&view->devices[i])) {
            item_failures__add(out, view->devices[i].name, &failure->why, view->arena);
            is_reported = true;
        }
    }
    if (!is_reported) {
        item_failures__add(out, failure->name, &failure->why, view->arena);
        item_failures__find(out, failure->name)->is_absent =
            recorded_options(update, failure->name) == NULL &&
            !parts__have_device(json_object_get(update->steps.record, "now"), failure->name);
    }
}

/* The periodic check reports a device that the instance has lost. */
static void report_failures(struct update *update)
{
    const json_t *missing = json_object_get(update->steps.record, "missing");
    for (size_t i = 0; i < update->steps.failures.count; i++) {
        const struct item_failure *failure = &update->steps.failures.items[i];
        if (!is_unchanged(update, failure->name) || !parts__have_device(missing, failure->name)) {
            report_failure(update, failure);
        }
    }
}

static bool has_kept_its_parts(const struct update *update, const char *device)
{
    return item_failures__find(&update->steps.failures, device) != NULL ||
           item_failures__find(&update->undescribed, device) != NULL;
}

/* Takes `next`, which maps devices to options. A device that has failed keeps its entry. If that equals the wanted one,
 * the device's parts are outdated nevertheless, and only the entry's absence shows that. */
static void replace_entries(struct update *update, const char *field, json_t *next)
{
    const struct item_failures *failures = &update->change->failures;
    for (size_t i = 0; i < failures->count; i++) {
        const char *device = failures->items[i].name;
        json_t *former = json_object_get(json_object_get(update->steps.record, field), device);
        if (former != NULL && !(str_eq(field, "options") && is_unchanged(update, device))) {
            json_object_set(next, device, former);
        } else {
            json_object_del(next, device);
        }
    }
    json_object_set_new(update->steps.record, field, next);
}

static void update_record(struct update *update)
{
    json_t *record = update->steps.record, *missing = json_object_get(record, "missing");
    json_auto_t *differing = device_steps__differing(&update->steps);
    for (size_t i = json_array_size(missing); i > 0; i--) {
        const char *device = part_text(json_array_get(missing, i - 1), "device");
        if (!has_kept_its_parts(update, device) && json_object_get(differing, device) == NULL) {
            json_array_remove(missing, i - 1);
        }
    }
    replace_entries(update, "waiting", device_record__waiting(&update->view));
    replace_entries(update, "options", json_copy((json_t *)update->steps.options));
    json_object_del(record, "rescan_error");
}

/* Clears the names of the NICs that are being removed. Their MAC addresses stay, because leases refer to them. */
static void clear_removed_nics(struct update *update)
{
    static const char *const keys[] = {"name", "host_name", "bus"};
    struct device_view *view = &update->view;
    for (size_t i = 0; i < json_array_size(view->now); i++) {
        const json_t *part = json_array_get(view->now, i);
        const bool is_removed =
            parts__kind(part) == &nic_part && json_object_get(update->steps.options, part_text(part, "device")) == NULL;
        for (size_t k = 0; k < countof(keys) && is_removed; k++) {
            devices__decide(view, part_text(part, "device"), keys[k], NULL);
        }
    }
}

/* The values that were chosen for a device which has failed are not in use. */
static Covey__Internal__V1__InstanceKeys *chosen_keys(const struct update *update)
{
    const struct device_view *view = &update->view;
    Covey__Internal__V1__InstanceKeys *out = arena_alloc(view->arena, sizeof *out);
    covey__internal__v1__instance_keys__init(out);
    out->volatile_ = (Covey__Internal__V1__InstanceKeys__VolatileEntry **)arena_alloc(
        view->arena, (view->key_count + 1) * sizeof(void *));
    for (size_t i = 0; i < view->key_count; i++) {
        const char *device = view->keys[i].key + strlen("volatile."), *end = strrchr(device, '.');
        if (end != NULL && has_kept_its_parts(update, arena_strndup(view->arena, device, (size_t)(end - device)))) {
            continue;
        }
        Covey__Internal__V1__InstanceKeys__VolatileEntry *entry = arena_alloc(view->arena, sizeof *entry);
        covey__internal__v1__instance_keys__volatile_entry__init(entry);
        entry->key = arena_strdup(view->arena, view->keys[i].key);
        entry->value = arena_strdup(view->arena, view->keys[i].value);
        out->volatile_[out->n_volatile_++] = entry;
    }
    return out;
}

/* ---- the whole change ---- */

static int change_parts(struct update *update, struct error *err)
{
    struct device_view *view = &update->view;
    clear_removed_nics(update);
    devices__describe_each(view, &update->undescribed);
    if (sort_undescribed(update, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (update->steps.root != NULL) {
        mount_places__keep_present(view);
        mount_places__sort(view->parts);
    }
    view->now = NULL; /* each step replaces that list */
    if (update->change->has_request && change_requested(update, err) != STATUS_OK) {
        return (int)err->code;
    }
    device_steps__each(&update->steps);
    report_failures(update);
    update_record(update);
    return STATUS_OK;
}

/* The record is written after a failure too, because it lists what is attached. */
static int change_and_record(struct update *update, struct error *err)
{
    const struct device_view *view = &update->view;
    const bool changed = change_parts(update, err) == STATUS_OK;
    const bool written =
        device_record__write(view->host, view->key, update->steps.record, changed ? err : ERROR_IGNORED) == STATUS_OK;
    hairpin__apply(view->host, view->key);
    if (!changed || !written) {
        return (int)err->code;
    }
    device_record__watch(view->host, view->key, update->steps.record);
    update->change->keys = chosen_keys(update);
    return STATUS_OK;
}

int devices__apply(const struct host_job *job, struct device_change *change, struct error *err)
{
    AUTO(id_ranges_free) struct id_ranges ids = {0};
    struct part_owner owner = {job->host, job->instance->key, 0};
    struct arena *arena = change->arena;
    if (unsettled_move__admit_change(owner.host, owner.key, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool runs = instances__alive(instances__look_init(owner.host, job->instance, &owner.pid));
    if (runs && outdated_start__admit_devices(owner.host, owner.key, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_auto_t *record = runs ? device_record__read(owner.host, owner.key) : NULL;
    if (record == NULL) {
        return STATUS_OK;
    }
    if (id_ranges_read(json_object_get(record, "ids"), &ids, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_auto_t *parts = json_array();
    struct update update = {.change = change,
                            .view = {.host = owner.host,
                                     .runtime = instances__runtime(owner.host, owner.key),
                                     .spec = change->spec,
                                     .key = owner.key,
                                     .ids = &ids,
                                     .now = json_object_get(record, "now"),
                                     .arena = arena,
                                     .parts = parts}};
    update.view.devices = config__devices(change->spec, arena, &update.view.count);
    json_auto_t *options = device_record__options(&update.view);
    const char *root =
        devices__is_machine(&update.view) ? NULL : arena_printf(arena, "/proc/%lld/root", (long long)owner.pid);
    update.steps = (struct device_steps){&owner, record, parts, options, root, arena, {0}};
    const int status = change_and_record(&update, err);
    devices__free_keys(&update.view);
    return status;
}
