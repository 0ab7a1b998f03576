/* See dhcp_reservations.h. A reservation is a file beside those of the NICs, for a client that does not exist. */
#include "dhcp_reservations.h"

#include "server/agent/system/sysfs.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

/* fixed_leases.c takes the file for that of a stopped instance, which yields to a NIC with the same fixed address. */
#define PREFIX "@forward-"
#define SUFFIX ".listen"

struct update {
    const struct network *network;
    struct arena arena;
    const char *directory;
    bool changed;
};

static bool is_in_subnet(const struct network *network, const char *text, struct subnet *out)
{
    struct subnet subnet;
    return address_parse(text, out) == 0 &&
           network__subnet(network, out->family == AF_INET ? "ipv4" : "ipv6", &subnet) && subnet_contains(&subnet, out);
}

/* Earlier versions stored forwards on the address of an instance, which must keep it. */
static int find_holder(struct update *update, const char *address, const char *field, bool *found, struct error *err)
{
    Covey__V1__ListNetworkLeasesResponse leases = COVEY__V1__LIST_NETWORK_LEASES_RESPONSE__INIT;
    if (dns__leases(update->network, &update->arena, &leases, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < leases.n_leases; i++) {
        *found = *found || str_eq(leases.leases[i]->address, address);
    }
    json_t *files = sysfs_names("", update->directory, "");
    for (size_t i = 0; i < json_array_size(files) && !*found; i++) {
        char *line = sysfs_text("", "%s/%s", update->directory, json_string_value(json_array_get(files, i)));
        *found = strstr(arena_printf(&update->arena, "%s,", line), arena_printf(&update->arena, ",%s,", field)) != NULL;
        free(line);
    }
    json_decref(files);
    return STATUS_OK;
}

static int update_one(struct update *update, const char *text, struct error *err)
{
    const struct network *network = update->network;
    const char *path = arena_printf(&update->arena, "%s/" PREFIX "%s" SUFFIX, update->directory, text);
    struct subnet address;
    const bool wanted =
        is_in_subnet(network, text, &address) && rule_store_forward(network->all->rules, network->name, text) != NULL;
    if (wanted == (access(path, F_OK) == 0)) {
        return STATUS_OK;
    }
    if (!wanted) {
        update->changed = true;
        return unlink(path) == 0 ? STATUS_OK : error_errno(err, errno, "Failed to remove %s", path);
    }
    const char *field = address.family == AF_INET ? text : arena_printf(&update->arena, "[%s]", text);
    bool held = false;
    const int status = find_holder(update, text, field, &held, err);
    if (status != STATUS_OK || held) {
        return status;
    }
    const char *line = arena_printf(&update->arena, "id:covey-forward,%s\n", field);
    update->changed = true;
    if (dir_make(update->directory, 0755, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_write_atomic(path, line, strlen(line), 0644, err);
}

/* The addresses of all forwards and reservations, as the keys of a new object. */
static json_t *list_addresses(const struct update *update)
{
    const struct network *network = update->network;
    json_t *addresses = json_object();
    for (const struct stored_rule *one = rule_store_forwards(network->all->rules, network->name); one != NULL;
         one = one->hh.next) {
        json_object_set_new(addresses, one->key, json_null());
    }
    json_t *files = sysfs_names("", update->directory, PREFIX);
    for (size_t i = 0; i < json_array_size(files); i++) {
        const char *address = json_string_value(json_array_get(files, i)) + strlen(PREFIX);
        const char *end = strstr(address, SUFFIX);
        if (end != NULL) {
            json_object_setn_new(addresses, address, (size_t)(end - address), json_null());
        }
    }
    json_decref(files);
    return addresses;
}

int reservations__apply(const struct network *network, json_t *changed, struct error *err)
{
    if (network->driver != &bridge_driver) {
        return STATUS_OK;
    }
    struct update update = {.network = network};
    arena_init(&update.arena);
    update.directory = arena_printf(&update.arena, "%s/dnsmasq.hosts", network->dir);
    json_t *addresses = changed != NULL ? json_incref(changed) : list_addresses(&update);
    int status = STATUS_OK;
    for (void *at = json_object_iter(addresses); at != NULL && status == STATUS_OK;
         at = json_object_iter_next(addresses, at)) {
        status = update_one(&update, json_object_iter_key(at), err);
    }
    if (update.changed) {
        dns__reload(network);
    }
    json_decref(addresses);
    arena_clear(&update.arena);
    return status;
}
