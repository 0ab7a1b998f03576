/* See network_subnets.h. An announced NIC has an empty file of the same name in the directory MARKS. */
#include "network_subnets.h"

#include "network_names.h"
#include "proto/core/passing.h"
#include "server/agent/system/sysfs.h"

#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define MARKS "announced"

static void describe(const struct network *network, struct arena *arena, struct network_subnets *out)
{
    static const char *const families[] = {"ipv4", "ipv6"};
    const char *search = network__get(network, "dns.search"), *gateway = network__get(network, "ipv4.dhcp.gateway");
    for (size_t i = 0; i < 2; i++) {
        char text[SUBNET_TEXT_MAX];
        if (!network__subnet(network, families[i], &out->subnets[i])) {
            out->subnets[i].family = 0;
            continue;
        }
        out->has_dhcp[i] = i == 0 ? network__bool(network, "ipv4.dhcp")
                                  : network__bool(network, "ipv6.dhcp") && network__bool(network, "ipv6.dhcp.stateful");
        subnet_text(&out->subnets[i], false, text);
        out->gateways[i] = arena_strdup(arena, i == 0 && gateway != NULL ? gateway : text);
        out->nameserver = *out->nameserver != '\0' ? out->nameserver : arena_strdup(arena, text);
    }
    out->is_overlay = network->driver->spans_cluster;
    if (network__get(network, "ipv4.dhcp.routes") != NULL) {
        out->routes = arena_strdup(arena, network__get(network, "ipv4.dhcp.routes"));
    }
    if (network__get(network, "dns.nameservers") != NULL) {
        out->nameserver = arena_strdup(arena, network__get(network, "dns.nameservers"));
    }
    if (search != NULL || !str_eq(network__get(network, "dns.mode"), "none")) {
        out->domains = arena_strdup(arena, search != NULL ? search : network__get(network, "dns.domain"));
    }
}

bool networks__subnets(struct host *host, const char *name, struct arena *arena, struct network_subnets *out)
{
    const struct network *network = NULL;
    *out = (struct network_subnets){.nameserver = "", .domains = ""};
    pthread_mutex_lock(&host->networks->lock);
    HASH_FIND_STR(host->networks->all, name, network);
    const bool found = network != NULL && network->driver->manages_addresses;
    if (found) {
        describe(network, arena, out);
    }
    pthread_mutex_unlock(&host->networks->lock);
    return found;
}

/* ---- announced NICs ---- */

int announced__mark(const struct network *network, const char *file, bool announced, struct error *err)
{
    char *directory = xasprintf("%s/" MARKS, network->dir), *path = xasprintf("%s/%s", directory, file);
    int status = STATUS_OK;
    if (!announced) {
        unlink(path);
    } else if (access(path, F_OK) < 0 && (status = dir_make(directory, 0700, err)) == STATUS_OK) {
        status = file_write_passing(path, "", 0, 0600, err);
    }
    free(path);
    free(directory);
    return status;
}

/* The line is "HWADDR[,ADDRESS][,[ADDRESS]][,LABEL]". */
static void add_line(char *line, struct arena *arena, Covey__V1__ListNetworkLeasesResponse *out)
{
    char *rest = NULL, *last = strrchr(line, ',');
    char *name = last != NULL && strpbrk(last, ".:") == NULL ? last + 1 : "";
    char *hwaddr = strtok_r(line, ",", &rest);
    for (char *field; hwaddr != NULL && (field = strtok_r(NULL, ",[]", &rest)) != NULL && field != name;) {
        Covey__V1__NetworkLease *lease = arena_alloc(arena, sizeof *lease);
        covey__v1__network_lease__init(lease);
        lease->hwaddr = hwaddr;
        lease->address = field;
        lease->hostname = name;
        lease->type = "dynamic";
        out->leases = arena_grow(arena, out->leases, out->n_leases, sizeof(void *));
        out->leases[out->n_leases++] = lease;
    }
}

/* Also removes the marks of NICs that have been forgotten. */
static Covey__V1__ListNetworkLeasesResponse list_announced(const struct network *network, struct arena *arena)
{
    Covey__V1__ListNetworkLeasesResponse list = COVEY__V1__LIST_NETWORK_LEASES_RESPONSE__INIT;
    json_t *files = sysfs_names("", arena_printf(arena, "%s/" MARKS, network->dir), "");
    for (size_t i = 0; i < json_array_size(files); i++) {
        const char *file = json_string_value(json_array_get(files, i));
        char *line = sysfs_text("", "%s/dnsmasq.hosts/%s", network->dir, file);
        if (str_empty(line)) {
            announced__mark(network, file, false, ERROR_IGNORED);
        } else {
            add_line(arena_strdup(arena, line), arena, &list);
        }
        free(line);
    }
    json_decref(files);
    return list;
}

void announced__write_names(const struct network *network)
{
    struct arena arena;
    struct buf text = {0};
    struct error err = ERROR_INIT;
    arena_init(&arena);
    const char *path = arena_printf(&arena, "%s/" ANNOUNCED_NAMES_FILE, network->dir);
    const Covey__V1__ListNetworkLeasesResponse list = list_announced(network, &arena);
    for (size_t i = 0; i < list.n_leases; i++) {
        const Covey__V1__NetworkLease *lease = list.leases[i];
        if (*lease->hostname != '\0' && !str_eq(network__get(network, "dns.mode"), "none")) {
            buf_printf(&text, "%s %s.%s\n", lease->address, lease->hostname, network__get(network, "dns.domain"));
        }
    }
    struct stat file; /* dnsmasq complains about a missing one */
    const bool unchanged =
        text.len == 0 && (network->driver->spans_cluster || (stat(path, &file) == 0 && file.st_size == 0));
    if (!unchanged && file_write_passing(path, text.len > 0 ? text.data : "", text.len, 0644, &err) != STATUS_OK) {
        log_warn("network.dns", "network=%s error=\"%s\"", network->name, err.text);
    }
    buf_free(&text);
    arena_clear(&arena);
}

void announced__add_leases(const struct network *network, struct arena *arena,
                           Covey__V1__ListNetworkLeasesResponse *out)
{
    const Covey__V1__ListNetworkLeasesResponse more = list_announced(network, arena);
    Covey__V1__NetworkLease **all = arena_alloc(arena, (out->n_leases + more.n_leases + 1) * sizeof(void *));
    for (size_t i = 0; i < out->n_leases + more.n_leases; i++) {
        all[i] = i < out->n_leases ? out->leases[i] : more.leases[i - out->n_leases];
    }
    out->leases = all;
    out->n_leases += more.n_leases;
    names__restore(network, arena, out);
}
