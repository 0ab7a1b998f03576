/* Converts an image's metadata.yaml, as the helper parsed it, into struct host_image_info. Pure functions. */
#include "images.h"

static void copy_properties(const json_t *properties, struct host_image_info *out)
{
    const char *key;
    json_t *value;
    out->properties = xcalloc(json_object_size(properties) + 1, sizeof(*out->properties));
    json_object_foreach((json_t *)(uintptr_t)properties, key, value)
    {
        out->properties[out->property_count++] =
            (struct host_property){xstrdup(key), xstrdup(json_string_value(value))};
    }
}

int metadata__info(const json_t *metadata, struct host_image_info *out, struct error *err)
{
    const char *architecture = json_string_value(json_object_get(metadata, "architecture"));
    int id = architecture_id(architecture);
    if (str_empty(architecture)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Missing architecture in metadata.yaml");
    }
    if (id == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Architecture isn't supported: %.64s", architecture);
    }
    out->creation_date = json_integer_value(json_object_get(metadata, "creation_date"));
    out->expiry_date = json_integer_value(json_object_get(metadata, "expiry_date"));
    if (out->creation_date <= 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Missing creation date");
    }
    out->architecture = xstrdup(architecture_name(id));
    copy_properties(json_object_get(metadata, "properties"), out);
    return STATUS_OK;
}
