/* See change_job.h. */
#include "change_job.h"

#include "host_spec.h"

/* Limits of a disk's speed do not concern its content. */
static bool has_other_option(const struct settings *listed, const struct settings *other)
{
    for (size_t i = 0; i < listed->count; i++) {
        const struct setting *one = &listed->items[i];
        if (!str_prefix(one->key, "limits.") && !str_eq(one->value, settings_get(other, one->key))) {
            return true;
        }
    }
    return false;
}

static bool has_other_disk(const struct device_set *listed, const struct device_set *others)
{
    for (size_t i = 0; i < listed->count; i++) {
        const struct device_settings *one = &listed->items[i], *other = devices_find(others, one->name);
        if (str_eq(settings_get(&one->options, "type"), "disk") &&
            (other == NULL || has_other_option(&one->options, &other->options))) {
            return true;
        }
    }
    return false;
}

enum job_kind change_job_kind(const struct spec *before, const struct spec *after)
{
    const bool affects_data = has_other_disk(&before->devices, &after->devices) ||
                              has_other_disk(&after->devices, &before->devices) || change_affects_id_map(before, after);
    return affects_data ? JOB_UPDATE : JOB_ADJUST;
}
