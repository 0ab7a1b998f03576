/* Selects UEFI firmware by the descriptors that distributions install for QEMU. */
#include "machine.h"
#include <glob.h>
#include <unistd.h>

static const char *text_at(const json_t *object, const char *key)
{
    return json_string_value(json_object_get(object, key));
}

static bool lists(const json_t *descriptor, const char *key, const char *value)
{
    const json_t *list = json_object_get(descriptor, key);
    for (size_t i = 0; i < json_array_size(list); i++) {
        if (str_eq(json_string_value(json_array_get(list, i)), value)) {
            return true;
        }
    }
    return false;
}

static bool supports_board(const json_t *descriptor)
{
    const json_t *targets = json_object_get(descriptor, "targets");
    for (size_t i = 0; i < json_array_size(targets); i++) {
        const json_t *target = json_array_get(targets, i);
        if (str_eq(text_at(target, "architecture"), "x86_64") && lists(target, "machines", "pc-q35-*")) {
            return true;
        }
    }
    return false;
}

static const char *raw_file(const char *root, const json_t *file, struct arena *arena)
{
    const char *name = text_at(file, "filename");
    const char *path = name != NULL ? arena_printf(arena, "%s%s", root, name) : NULL;
    return path != NULL && str_eq(text_at(file, "format"), "raw") && access(path, R_OK) == 0 ? path : NULL;
}

static bool read_descriptor(const char *root, const char *path, struct arena *arena, struct firmware *out)
{
    json_t *descriptor = json_load_file(path, 0, NULL);
    const json_t *mapping = json_object_get(descriptor, "mapping");
    *out = (struct firmware){.code = raw_file(root, json_object_get(mapping, "executable"), arena),
                             .variables = raw_file(root, json_object_get(mapping, "nvram-template"), arena),
                             .secure_boot = lists(descriptor, "features", "enrolled-keys"),
                             .needs_smm = lists(descriptor, "features", "requires-smm")};
    const bool usable = out->code != NULL && out->variables != NULL && lists(descriptor, "interface-types", "uefi") &&
                        supports_board(descriptor);
    json_decref(descriptor);
    return usable;
}

/* Without Secure Boot, firmware that needs no SMM is preferred, because it starts faster. */
int firmware__find(const char *root, bool secure_boot, struct arena *arena, struct firmware *out, struct error *err)
{
    glob_t found = {0};
    *out = (struct firmware){0};
    glob(arena_printf(arena, "%s/{etc,usr/share}/qemu/firmware/*.json", root), GLOB_BRACE, NULL, &found);
    for (size_t i = 0; i < found.gl_pathc; i++) {
        struct firmware one;
        if (read_descriptor(root, found.gl_pathv[i], arena, &one) && one.secure_boot == secure_boot &&
            (out->code == NULL || (!secure_boot && out->needs_smm && !one.needs_smm))) {
            *out = one;
        }
    }
    globfree(&found);
    if (out->code != NULL) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_FAILED_PRECONDITION, "UEFI firmware%s is not installed: install the package ovmf%s",
                     secure_boot ? " with the keys for Secure Boot" : "",
                     secure_boot ? ", or set security.secureboot=false" : "");
}
