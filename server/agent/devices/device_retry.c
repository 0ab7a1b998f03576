/* The leader repeats a stored change of devices until it succeeds. An attempt that fails has detached the parts that it
 * replaces for a moment, so this file keeps the repetitions from interrupting a mount or a NIC again and again. */
#include "device_parts.h"

enum { INTERRUPTIONS_MAX = 3 };

/* The attempts for one change that have interrupted parts. The record stores them, so they outlast the daemon. */
struct failures {
    int64_t count;
    const char *error; /* of the last one */
};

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

/* The text belongs to the record. Another change than `wanted` has no failures. */
static struct failures read_failures(const json_t *record, const json_t *wanted)
{
    const json_t *stored = json_object_get(record, "failed");
    if (!json_equal(json_object_get(stored, "wanted"), wanted)) {
        return (struct failures){.error = ""};
    }
    return (struct failures){json_integer_value(json_object_get(stored, "count")), part_text(stored, "error")};
}

static void store_failures(json_t *record, const json_t *wanted, struct failures failures)
{
    json_object_set_new(
        record, "failed",
        json_pack("{s:O, s:I, s:s}", "wanted", wanted, "count", (json_int_t)failures.count, "error", failures.error));
}

int device_retry__change(const struct part_owner *owner, json_t *record, const json_t *wanted, struct error *err)
{
    const struct failures before = read_failures(record, wanted);
    const bool is_harmful = interrupts(json_object_get(record, "now"), wanted);
    if (is_harmful && before.count >= INTERRUPTIONS_MAX) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "%.800s. covey has stopped trying, because each attempt interrupts other devices. Restart the "
                         "instance or change the device",
                         before.error);
    }
    if (is_harmful && before.count > 0 && add_new_proxies(owner, record, wanted, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = parts__change(owner, record, wanted, err);
    json_object_del(record, "failed");
    if (status != STATUS_OK && is_harmful) {
        store_failures(record, wanted, (struct failures){before.count + 1, err->text});
    }
    return status;
}
