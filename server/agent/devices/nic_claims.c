/* See nic_claims.h. */
#include "nic_claims.h"

#include "nic_parents.h"
#include "server/agent/system/host_context.h"
#include "server/agent/system/sysfs.h"
#include "server/model/device_rules.h"
#include "takeover.h"
#include <stdlib.h>

static void add_parts(const json_t *parts, struct interface_claims *out)
{
    for (size_t i = 0; i < json_array_size(parts); i++) {
        const json_t *part = json_array_get(parts, i);
        if (str_eq(part_text(part, "kind"), vlan_part.name)) {
            interface_claims_add(out, part_text(part, "parent"), INTERFACE_CARRIER, NULL);
        } else if (str_eq(part_text(part, "kind"), nic_part.name)) {
            interface_claims_add(out, part_text(part, "parent"), interface_use_of_nic(part_text(part, "type")), NULL);
            interface_claims_add(out, part_text(part, "host_name"), INTERFACE_CREATED, NULL);
            const json_t *altnames = json_object_get(part, "altnames");
            for (size_t k = 0; k < json_array_size(altnames); k++) {
                interface_claims_add(out, json_string_value(json_array_get(altnames, k)), INTERFACE_MOVED, NULL);
            }
        }
    }
}

void nic_claims__list(const struct host *host, const char *except, struct interface_claims *out)
{
    char *directory = runtime_directory(host, NULL);
    json_t *keys = sysfs_names(directory, "", "");
    free(directory);
    for (size_t i = 0; i < json_array_size(keys); i++) {
        const char *key = json_string_value(json_array_get(keys, i));
        json_t *parts = !str_eq(key, except) ? devices__recorded(host, key, "now") : NULL;
        add_parts(parts, out);
        json_decref(parts);
    }
    json_decref(keys);
}

int nic_claims__check(const struct device_view *view, const struct device *device, const struct network_nic *at,
                      struct error *err)
{
    if (nic_parents__is_present(view, device, at)) {
        return STATUS_OK;
    }
    if (interfaces__check_nic(view->host, view->key, at, err) != STATUS_OK) {
        return error_prefix(err, "Failed to start device \"%s\"", device->name);
    }
    /* A dry run is followed by the stricter check of new devices. */
    return view->dry_run ? STATUS_OK : takeover__check_nic(view, device, at, err);
}
