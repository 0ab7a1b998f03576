/* See kernel_modules.h. */
#include "kernel_modules.h"

#include "tools.h"
#include <string.h>
#include <unistd.h>

enum { MODULE_NAME_MAX = 55 }; /* the kernel's limit */

static int require_module(const char *name, bool load, struct error *err)
{
    char path[sizeof("/sys/module/") + MODULE_NAME_MAX];
    snprintf(path, sizeof(path), "/sys/module/%s", name);
    for (char *c = path; *c; c++)
        *c = *c == '-' ? '_' : *c;
    if (access(path, F_OK) == 0)
        return STATUS_OK;
    const char *const argv[] = {"modprobe", "--use-blacklist", load ? "--quiet" : "--dry-run", "--", name, NULL};
    struct error why = ERROR_INIT;
    if (tool__run(argv, NULL, NULL, &why))
        return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to load kernel module \"%s\": %s", name, why.text);
    return STATUS_OK;
}

int kernel_modules_need(const char *list, bool load, struct error *err)
{
    for (const char *at = list ? list : ""; *at; at += strspn(at, ", ")) {
        char name[MODULE_NAME_MAX + 1];
        size_t length = strcspn(at, ", ");
        if (length >= sizeof(name))
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "Failed to load kernel module \"%.*s\": its name is too long", (int)length, at);
        snprintf(name, sizeof(name), "%.*s", (int)length, at);
        at += length;
        if (require_module(name, load, err))
            return err->code;
    }
    return STATUS_OK;
}
