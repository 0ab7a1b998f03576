/* The leader repeats a stored change of devices until it succeeds. An attempt that fails has detached the parts that it
 * replaces for a moment, so this file keeps the repetitions from interrupting a mount or a NIC again and again. */
#include "device_parts.h"

enum { INTERRUPTIONS_MAX = 3 };

static bool interrupts(const json_t *now, const json_t *wanted)
{
    const json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(now, i, part)
    {
        if (!parts__stays(part, now, wanted)) {
            return true;
        }
    }
    return false;
}

static bool has_device(const json_t *parts, const char *device)
{
    const json_t *part = NULL;
    size_t i = 0;
    json_array_foreach(parts, i, part)
    {
        if (str_eq(part_text(part, "device"), device)) {
            return true;
        }
    }
    return false;
}

/* A taken port is the usual failure that no check foresees, and a new proxy can start beside the present parts. */
static int add_new_proxies(const struct part_owner *owner, json_t *record, const json_t *wanted, struct error *err)
{
    json_t *more = json_copy(json_object_get(record, "now")), *part = NULL;
    size_t i = 0;
    json_array_foreach(wanted, i, part)
    {
        if (parts__kind(part) == &proxy_part &&
            !has_device(json_object_get(record, "now"), part_text(part, "device"))) {
            json_array_append(more, part);
        }
    }
    const int status = parts__change(owner, record, more, err);
    json_decref(more);
    return status;
}

int device_retry__change(const struct part_owner *owner, json_t *record, const json_t *wanted, struct error *err)
{
    const json_t *failed = json_object_get(record, "failed");
    const bool is_repeated = json_equal(json_object_get(failed, "wanted"), wanted) != 0;
    const json_int_t count = is_repeated ? json_integer_value(json_object_get(failed, "count")) : 0;
    const bool is_harmful = interrupts(json_object_get(record, "now"), wanted);
    if (is_harmful && count >= INTERRUPTIONS_MAX) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "%s. Each attempt interrupts other devices, so restart the instance or change the device",
                         part_text(failed, "error"));
    }
    if (is_harmful && is_repeated && add_new_proxies(owner, record, wanted, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = parts__change(owner, record, wanted, err);
    json_object_del(record, "failed");
    if (status != STATUS_OK && is_harmful) {
        json_object_set_new(record, "failed",
                            json_pack("{s:O, s:I, s:s}", "wanted", wanted, "count", count + 1, "error", err->text));
    }
    return status;
}
