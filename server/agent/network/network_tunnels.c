/* Tunnels of bridges: interfaces of their own (`br0-NAME`), ports of the bridge, that carry its frames to other hosts. Under networks->lock. */
#include "network_private.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define PREFIX "tunnel."

static const char *option(const struct network *network, const char *tunnel, const char *name)
{
    char key[64];
    snprintf(key, sizeof key, PREFIX "%s.%s", tunnel, name);
    return network__get(network, key);
}

/* The next tunnel of a network; *at starts at 0. */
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

static void interface_of(const struct network *network, const char *tunnel, char out[64])
{
    snprintf(out, 64, "%s-%s", network->name, tunnel);
}

static bool same(const struct network *a, const struct network *b, const char *tunnel)
{
    static const char *const names[] = {"protocol", "local", "remote", "group", "port", "id", "interface", "ttl"};
    for (size_t i = 0; i < sizeof names / sizeof *names; i++) {
        if (!str_eq(option(a, tunnel, names[i]), option(b, tunnel, names[i]))) {
            return false;
        }
    }
    return true;
}

int tunnels__remove(const struct network *before, const struct network *now, struct error *err)
{
    char tunnel[16], interface[64];
    for (size_t at = 0; next_tunnel(before, &at, tunnel);) {
        interface_of(before, tunnel, interface);
        if ((now == NULL || !same(before, now, tunnel)) && tool__interface(interface) &&
            TOOL(err, "ip", "link", "del", "dev", interface) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Where a multicast group is heard without a word about it: the way out of this host. */
static void usual_interface(char out[64])
{
    json_t *routes =
        tool__json((const char *const[]){"ip", "-j", "-4", "route", "show", "default", NULL}, ERROR_IGNORED);
    const char *name = json_string_value(json_object_get(json_array_get(routes, 0), "dev"));
    snprintf(out, 64, "%s", name != NULL ? name : "");
    json_decref(routes);
}

static int make_one(const struct network *now, const char *tunnel, const char *interface, struct error *err)
{
    const char *local = option(now, tunnel, "local"), *remote = option(now, tunnel, "remote"),
               *id = option(now, tunnel, "id"), *port = option(now, tunnel, "port"),
               *group = option(now, tunnel, "group"), *ttl = option(now, tunnel, "ttl"),
               *device = option(now, tunnel, "interface");
    const bool gre = str_eq(option(now, tunnel, "protocol"), "gre");
    const char *argv[32] = {"ip", "link", "add", "name", interface, "type", gre ? "gretap" : "vxlan"};
    char usual[64] = "";
    size_t count = 7;
    if (gre && (local == NULL || remote == NULL)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Tunnel \"%s\" of protocol gre needs \"local\" and \"remote\"",
                         tunnel);
    }
    if (device == NULL && remote == NULL) {
        usual_interface(usual);
        device = usual;
    }
    if (device != NULL && *device == '\0') {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Tunnel \"%s\" needs \"interface\": this host has no default route", tunnel);
    }
    const char *const more[][2] = {{"id", gre          ? NULL
                                          : id != NULL ? id
                                                       : "1"},
                                   {"dstport", gre            ? NULL
                                               : port != NULL ? port
                                                              : "4789"},
                                   {"local", local},
                                   {"remote", remote},
                                   {"group", gre || remote != NULL ? NULL
                                             : group != NULL       ? group
                                                                   : "239.0.0.1"},
                                   {"dev", device},
                                   /* GRE has to pass routers, so it keeps the kernel's default. */
                                   {"ttl", ttl != NULL || gre ? ttl : "1"}};
    for (size_t i = 0; i < sizeof more / sizeof *more; i++) {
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
        interface_of(now, tunnel, interface);
        if (!tool__interface(interface) && make_one(now, tunnel, interface, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (TOOL(err, "ip", "link", "set", "dev", interface, "master", now->name, "up") != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
