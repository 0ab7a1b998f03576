/* See virtual_functions.h. */
#include "virtual_functions.h"
#include "server/agent/system/sysfs.h"
#include <ifaddrs.h>
#include <net/if.h>
#include <poll.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { APPEAR_MS_MAX = 5000, POLL_MS = 20 };

static bool has_addresses(const char *name)
{
    struct ifaddrs *all = NULL;
    bool found = false;
    if (getifaddrs(&all) < 0) {
        return false;
    }
    for (const struct ifaddrs *one = all; one != NULL && !found; one = one->ifa_next) {
        found = strcmp(one->ifa_name, name) == 0 && one->ifa_addr != NULL &&
                (one->ifa_addr->sa_family == AF_INET || one->ifa_addr->sa_family == AF_INET6);
    }
    freeifaddrs(all);
    return found;
}

/* A card with several ports lists the functions of all ports under each of them. */
static bool same_port(const struct function_search *search, const char *name)
{
    static const char *const files[] = {"dev_port", "dev_id"};
    bool same = true;
    for (size_t i = 0; i < countof(files); i++) {
        char *own = sysfs_text(search->root, "/sys/class/net/%s/%s", search->parent, files[i]),
             *its = sysfs_text(search->root, "/sys/class/net/%s/%s", name, files[i]);
        same = same && str_eq(own, its);
        free(own);
        free(its);
    }
    return same;
}

static bool is_free(const struct function_search *search, const char *name)
{
    char *flags = sysfs_text(search->root, "/sys/class/net/%s/flags", name);
    bool up = (strtoul(flags, NULL, 16) & IFF_UP) != 0;
    free(flags);
    return !up && same_port(search, name) && !has_addresses(name) && !search->taken(search->ud, name);
}

/* A function has no interface on the host while it is in a container or is bound to a driver for virtual machines. */
static bool find_free_function(const struct function_search *search, int64_t count, struct arena *arena,
                               struct virtual_function *out)
{
    for (unsigned id = 0; id < count; id++) {
        const char *folder = arena_printf(arena, "/sys/class/net/%s/device/virtfn%u/net", search->parent, id);
        json_t *names = sysfs_names(search->root, folder, ""), *name = NULL;
        size_t i = 0;
        json_array_foreach(names, i, name)
        {
            if (out->name == NULL && is_free(search, json_string_value(name))) {
                *out = (struct virtual_function){id, arena_strdup(arena, json_string_value(name))};
            }
        }
        json_decref(names);
        if (out->name != NULL) {
            return true;
        }
    }
    return false;
}

int virtual_function_find(const struct function_search *search, struct arena *arena, struct virtual_function *out,
                          struct error *err)
{
    const char *parent = search->parent;
    int64_t count = sysfs_number(search->root, -1, "/sys/class/net/%s/device/sriov_numvfs", parent),
            total = sysfs_number(search->root, 0, "/sys/class/net/%s/device/sriov_totalvfs", parent);
    *out = (struct virtual_function){0};
    if (count < 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Parent device \"%s\" doesn't support SR-IOV", parent);
    }
    if (find_free_function(search, count, arena, out) || (count == 0 && total > 0 && !search->makes)) {
        return STATUS_OK;
    }
    if (count == 0 && total > 0) { /* the kernel only allows changing their number from 0 */
        const char *file = arena_printf(arena, "%s/sys/class/net/%s/device/sriov_numvfs", search->root, parent);
        FILE *numbers = fopen(file, "we");
        bool written = numbers != NULL && fprintf(numbers, "%d", (int)total) > 0;
        written = numbers != NULL && fclose(numbers) == 0 && written;
        for (int64_t until = time_mono_ms() + APPEAR_MS_MAX; written && time_mono_ms() < until;
             poll(NULL, 0, POLL_MS)) {
            if (find_free_function(search, total, arena, out)) {
                return STATUS_OK;
            }
        }
    }
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "All virtual functions on parent device \"%s\" are already in use", parent);
}
