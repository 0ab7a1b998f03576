/* See device_steps.h. */
#include "device_steps.h"

#include "device_parts.h"

enum { INTERRUPTIONS_MAX = 3 };

static const json_t *present_parts(const struct device_steps *steps)
{
    return json_object_get(steps->record, "now");
}

static void add_devices_lacking(json_t *devices, const json_t *parts, const json_t *others)
{
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const json_t *part = json_array_get(parts, i);
        if (!parts__have(others, part)) {
            json_object_set_new(devices, part_text(part, "device"), json_true());
        }
    }
}

/* Removed devices come first, because others may need their paths, ports and addresses. */
json_t *device_steps__differing(const struct device_steps *steps)
{
    json_auto_t *changed = json_object();
    json_t *devices = json_object();
    add_devices_lacking(changed, steps->wanted, present_parts(steps));
    add_devices_lacking(changed, present_parts(steps), steps->wanted);
    for (size_t i = json_array_size(present_parts(steps)); i > 0; i--) {
        const char *name = part_text(json_array_get(present_parts(steps), i - 1), "device");
        if (!parts__have_device(steps->wanted, name)) {
            json_object_set_new(devices, name, json_true());
        }
    }
    json_object_update(devices, changed);
    return devices;
}

/* The wanted parts of these devices, and the present ones of all others. */
static json_t *parts_after(const struct device_steps *steps, const json_t *devices)
{
    const json_t *const lists[] = {present_parts(steps), steps->wanted};
    json_t *parts = json_array();
    for (size_t k = 0; k < 2; k++) {
        for (size_t i = 0; i < json_array_size(lists[k]); i++) {
            json_t *part = json_array_get(lists[k], i);
            if ((json_object_get(devices, part_text(part, "device")) != NULL) == (lists[k] == steps->wanted)) {
                json_array_append(parts, part);
            }
        }
    }
    return parts;
}

int device_steps__together(struct device_steps *steps, const json_t *devices, struct error *err)
{
    json_auto_t *parts = parts_after(steps, devices);
    struct device_view view = {
        .host = steps->owner->host, .now = present_parts(steps), .parts = parts, .arena = steps->arena};
    if (steps->root != NULL && mount_places__choose(&view, steps->root, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (parts__change(steps->owner, steps->record, parts, err) != STATUS_OK) {
        return (int)err->code;
    }
    mount_places__keep_present(&(struct device_view){.now = present_parts(steps), .parts = steps->wanted});
    return STATUS_OK;
}

/* ---- failures, which the record keeps beyond the daemon's life ---- */

static json_t *wanted_options(const struct device_steps *steps, const char *device)
{
    json_t *options = json_object_get(steps->options, device);
    return options != NULL ? options : json_null();
}

/* NULL unless the device has failed with the options that are wanted now. */
static const json_t *earlier_failure(const struct device_steps *steps, const char *device)
{
    const json_t *failure = json_object_get(json_object_get(steps->record, "failures"), device);
    return json_equal(json_object_get(failure, "options"), wanted_options(steps, device)) ? failure : NULL;
}

static bool interrupts(const struct device_steps *steps, const json_t *devices)
{
    json_auto_t *after = parts_after(steps, devices);
    for (size_t i = 0; i < json_array_size(present_parts(steps)); i++) {
        if (!parts__stays(json_array_get(present_parts(steps), i), present_parts(steps), after)) {
            return true;
        }
    }
    return false;
}

struct round {
    json_t *failures;     /* for the record */
    json_t *interrupting; /* the devices whose attempts have failed after detaching something */
};

static void change_alone(struct device_steps *steps, struct round *round, const char *device)
{
    json_auto_t *alone = json_pack("{s:b}", device, true);
    const json_t *earlier = earlier_failure(steps, device);
    const json_int_t count = json_integer_value(json_object_get(earlier, "count"));
    const bool is_harmful = interrupts(steps, alone);
    struct error why = ERROR_INIT;
    if (is_harmful && count >= INTERRUPTIONS_MAX) {
        error_because(&why, json_is_true(json_object_get(earlier, "needs_stop")) ? CAUSE_RUNNING : CAUSE_NONE,
                      STATUS_FAILED_PRECONDITION,
                      "%.800s. covey has stopped trying, because each attempt interrupts a device. Restart the "
                      "instance or change the device",
                      part_text(earlier, "error"));
        json_object_set(round->failures, device, (json_t *)earlier);
    } else if (device_steps__together(steps, alone, &why) == STATUS_OK) {
        return;
    } else {
        json_object_set_new(round->failures, device,
                            json_pack("{s:O, s:I, s:o?, s:b}", "options", wanted_options(steps, device), "count",
                                      count + is_harmful, "error", json_string(why.text), "needs_stop",
                                      why.cause == CAUSE_RUNNING));
        if (is_harmful) {
            json_object_set_new(round->interrupting, device, json_true());
        }
    }
    item_failures__add(&steps->failures, device, &why, steps->arena);
}

/* Usually nothing fails, and one step is quicker than one for each device. */
static void change_untried_together(struct device_steps *steps)
{
    json_auto_t *differing = device_steps__differing(steps);
    json_auto_t *untried = json_object();
    const char *device = NULL;
    json_t *value = NULL;
    json_object_foreach(differing, device, value)
    {
        if (earlier_failure(steps, device) == NULL) {
            json_object_set(untried, device, value);
        }
    }
    if (json_object_size(untried) > 1) {
        device_steps__together(steps, untried, ERROR_IGNORED); /* the single steps find the device that fails */
    }
}

/* Devices that exchange a port, a path or a name can only change together. */
static void exchange_together(struct device_steps *steps, const struct round *round)
{
    const char *device = NULL;
    json_t *value = NULL;
    if (json_object_size(round->interrupting) < 2 ||
        device_steps__together(steps, round->interrupting, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    json_object_foreach(round->interrupting, device, value)
    {
        json_object_del(round->failures, device);
        item_failures__remove(&steps->failures, device);
    }
}

void device_steps__each(struct device_steps *steps)
{
    json_auto_t *interrupting = json_object();
    struct round round = {.failures = json_object(), .interrupting = interrupting};
    const char *device = NULL;
    json_t *value = NULL;
    change_untried_together(steps);
    json_auto_t *differing = device_steps__differing(steps);
    json_object_foreach(differing, device, value)
    {
        change_alone(steps, &round, device);
    }
    exchange_together(steps, &round);
    json_object_set_new(steps->record, "failures", round.failures);
    if (json_object_size(round.failures) == 0) {
        json_object_del(steps->record, "failures");
    }
}
