/* The tunnel.* keys of a standard bridge. Each tunnel is a port named BRIDGE-NAME that carries frames to other hosts.
 * The caller holds networks->lock. */
#include "network_private.h"
#include "server/agent/system/link.h"
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define PREFIX "tunnel."

static const char *tunnel_option(const struct network *network, const char *tunnel, const char *name)
{
    char key[64];
    snprintf(key, sizeof key, PREFIX "%s.%s", tunnel, name);
    return network__get(network, key);
}

/* Finds the network's next tunnel; *at starts at 0. */
static bool next_tunnel(const struct network *network, size_t *at, char out[16])
{
    while (*at < network->count) {
        const char *key = network->config[(*at)++].key, *name = key + strlen(PREFIX), *dot = strrchr(key, '.');
        if (str_prefix(key, PREFIX) && dot > name && str_eq(dot, ".protocol")) {
            snprintf(out, 16, "%.*s", (int)(dot - name), name);
            return true;
        }
    }
    return false;
}

bool tunnels__any(const struct network *network)
{
    char name[16];
    size_t at = 0;
    return next_tunnel(network, &at, name);
}

static void tunnel_interface(const struct network *network, const char *tunnel, char out[64])
{
    snprintf(out, 64, "%s-%s", network->name, tunnel);
}

bool tunnels__are_up(const struct network *network, const struct host_links *links)
{
    char tunnel[16], interface[64];
    for (size_t at = 0; next_tunnel(network, &at, tunnel);) {
        tunnel_interface(network, tunnel, interface);
        if (!host_links_is_up(links, interface, network->name)) {
            return false;
        }
    }
    return true;
}

static bool has_same_options(const struct network *a, const struct network *b, const char *tunnel)
{
    static const char *const names[] = {"protocol", "local", "remote", "group", "port", "id", "interface", "ttl"};
    for (size_t i = 0; i < countof(names); i++) {
        if (!str_eq(tunnel_option(a, tunnel, names[i]), tunnel_option(b, tunnel, names[i]))) {
            return false;
        }
    }
    return true;
}

int tunnels__remove(const struct network *before, const struct network *now, struct error *err)
{
    char tunnel[16], interface[64];
    for (size_t at = 0; next_tunnel(before, &at, tunnel);) {
        tunnel_interface(before, tunnel, interface);
        if ((now == NULL || !has_same_options(before, now, tunnel)) && link__delete(interface, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A multicast tunnel without an `interface` uses that of the default route. */
static void find_default_interface(char out[64])
{
    json_t *routes =
        tool__json((const char *const[]){"ip", "-j", "-4", "route", "show", "default", NULL}, ERROR_IGNORED);
    const char *name = json_string_value(json_object_get(json_array_get(routes, 0), "dev"));
    snprintf(out, 64, "%s", name != NULL ? name : "");
    json_decref(routes);
}

static int create_tunnel(const struct network *now, const char *tunnel, const char *interface, struct error *err)
{
    const char *local = tunnel_option(now, tunnel, "local"), *remote = tunnel_option(now, tunnel, "remote"),
               *id = tunnel_option(now, tunnel, "id"), *port = tunnel_option(now, tunnel, "port"),
               *group = tunnel_option(now, tunnel, "group"), *ttl = tunnel_option(now, tunnel, "ttl"),
               *device = tunnel_option(now, tunnel, "interface");
    const bool gre = str_eq(tunnel_option(now, tunnel, "protocol"), "gre");
    const char *argv[32] = {"ip", "link", "add", "name", interface, "type", gre ? "gretap" : "vxlan"};
    char usual[64] = "";
    size_t count = 7;
    if (gre && (local == NULL || remote == NULL)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Tunnel \"%s\" of protocol gre needs \"local\" and \"remote\"",
                         tunnel);
    }
    if (device == NULL && remote == NULL) {
        find_default_interface(usual);
        device = usual;
    }
    if (device != NULL && *device == '\0') {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Tunnel \"%s\" needs \"interface\": this host has no default route", tunnel);
    }
    const char *const more[][2] = {
        {"id", gre ? NULL : key_value(&network_keys, "tunnel.*.id", id)},
        {"dstport", gre ? NULL : key_value(&network_keys, "tunnel.*.port", port)},
        {"local", local},
        {"remote", remote},
        {"group", gre || remote != NULL ? NULL : key_value(&network_keys, "tunnel.*.group", group)},
        {"dev", device},
        /* GRE has to pass routers, so it keeps the kernel's default. */
        {"ttl", ttl != NULL || gre ? ttl : "1"}};
    for (size_t i = 0; i < countof(more); i++) {
        if (more[i][1] != NULL) {
            argv[count++] = more[i][0];
            argv[count++] = more[i][1];
        }
    }
    return tool__run(argv, NULL, NULL, err);
}

int tunnels__apply(const struct network *now, struct error *err)
{
    char tunnel[16], interface[64];
    for (size_t at = 0; next_tunnel(now, &at, tunnel);) {
        tunnel_interface(now, tunnel, interface);
        if (!tool__interface(interface) && create_tunnel(now, tunnel, interface, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (TOOL(err, "ip", "link", "set", "dev", interface, "master", now->name, "up") != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
