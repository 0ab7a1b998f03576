/* See link.h. */
#include "link.h"
#include "tools.h"

#include <net/if.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

enum { PROBE_MS_MAX = 500, PROBE_POLL_MS = 20 };

int link__run_batch(const char *netns, const char *lines, struct error *err)
{
    if (str_empty(lines)) {
        return STATUS_OK;
    }
    if (netns == NULL) {
        return tool__run((const char *const[]){"ip", "-batch", "-", NULL}, lines, NULL, err);
    }
    char *option = xasprintf("--net=%s", netns);
    const int status = tool__run((const char *const[]){"nsenter", option, "ip", "-batch", "-", NULL}, lines, NULL, err);
    free(option);
    return status;
}

int link__run_bridge_batch(const char *lines, bool optional, struct error *err)
{
    if (str_empty(lines)) {
        return STATUS_OK;
    }
    if (optional) {
        tool__run((const char *const[]){"bridge", "-force", "-batch", "-", NULL}, lines, NULL, ERROR_IGNORED);
        return STATUS_OK;
    }
    return tool__run((const char *const[]){"bridge", "-batch", "-", NULL}, lines, NULL, err);
}

void link__resolve_name(char *name, size_t size)
{
    char own[IF_NAMESIZE];
    covey_assert(size >= sizeof own);
    if (!str_empty(name) && if_indextoname(if_nametoindex(name), own) != NULL) {
        snprintf(name, size, "%s", own);
    }
}

bool link__find_neighbor(const char *interface, const char *address, char hwaddr[LINK_HWADDR_BYTES])
{
    /* The cached owner may be gone, or be the asking instance before a move. */
    TOOL(ERROR_IGNORED, "ip", "neigh", "del", address, "dev", interface);
    if (TOOL(ERROR_IGNORED, "ip", "neigh", "replace", address, "dev", interface, "use") != STATUS_OK) {
        return false;
    }
    for (int64_t until = time_mono_ms() + PROBE_MS_MAX; time_mono_ms() < until; poll(NULL, 0, PROBE_POLL_MS)) {
        json_auto_t *entries = tool__json(
            (const char *const[]){"ip", "-j", "neigh", "show", address, "dev", interface, NULL}, ERROR_IGNORED);
        const char *found = json_string_value(json_object_get(json_array_get(entries, 0), "lladdr"));
        if (found != NULL) {
            snprintf(hwaddr, LINK_HWADDR_BYTES, "%s", found);
            return true;
        }
    }
    return false;
}

int link__delete(const char *name, struct error *err)
{
    return tool__interface(name) ? TOOL(err, "ip", "link", "del", "dev", name) : STATUS_OK;
}

int nft__commit(struct buf *script, struct error *err)
{
    const int status = tool__run((const char *const[]){"nft", "-f", "-", NULL}, script->data, NULL, err);
    buf_free(script);
    return status;
}

json_t *link__describe(const char *name, struct error *err)
{
    return tool__json((const char *const[]){"ip", "-j", "link", "show", "dev", name, NULL}, err);
}

int link__set_address(const char *name, const char *hwaddr, struct error *err)
{
    return TOOL(err, "ip", "link", "set", "dev", name, "address", hwaddr);
}

int link__set_function_option(const char *parent, int id, const char *option, const char *value, struct error *err)
{
    char number[16];
    snprintf(number, sizeof number, "%d", id);
    return TOOL(err, "ip", "link", "set", "dev", parent, "vf", number, option, value);
}
