/* The NICs of an overlay on this host: forwarding entries for those on other members, DHCP entries for the local ones,
 * and DNS names for all; see overlay.h.
 *
 * dnsmasq watches two directories with a file for each NIC, so an addition costs it one file. It needs a SIGHUP only to
 * forget something. The files are not synced to disk: the leader sends all NICs again before any instance starts. */
#include "overlay.h"

#include "server/agent/network/isolation/isolation.h"
#include "server/agent/network/network_names.h"
#include "server/agent/system/link.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define FLOOD_HWADDR "00:00:00:00:00:00" /* the tunnel's entry for broadcasts and unknown destinations */

enum { HOST_FILE_BYTES_MAX = 4096 };

/* The work that an update causes, collected so that each program runs once. */
struct nic_changes {
    const struct network *network;
    const struct overlay_state *state;
    char tunnel[IF_NAMESIZE];
    struct buf deletions, additions; /* commands of bridge */
    bool reload;                     /* dnsmasq must forget something */
};

static struct nic_changes begin_changes(const struct network *network)
{
    struct nic_changes changes = {.network = network, .state = network->driver_state};
    overlay__tunnel_name(network, changes.tunnel);
    return changes;
}

/* Runs the commands unless `status` is a failure. A deletion fails if the kernel has replaced the entry. */
static int finish_changes(struct nic_changes *changes, int status, struct error *err)
{
    if (status == STATUS_OK) {
        status = link__run_bridge_batch(changes->deletions.data, true, err);
    }
    if (status == STATUS_OK) {
        status = link__run_bridge_batch(changes->additions.data, false, err);
    }
    if (changes->reload) {
        dns__reload(changes->network);
    }
    buf_free(&changes->deletions);
    buf_free(&changes->additions);
    return status;
}

/* ---- dnsmasq's files ---- */

static void format_dhcp_entry(const struct nic_changes *changes, const struct known_nic *nic, struct buf *out)
{
    const bool ipv6 = *nic->ipv6 != '\0' && network__bool(changes->network, "ipv6.dhcp.stateful");
    if (nic->member != changes->state->own->id || (*nic->ipv4 == '\0' && !ipv6)) {
        return;
    }
    buf_puts(out, nic->hwaddr);
    if (*nic->ipv4 != '\0') {
        buf_printf(out, ",%s", nic->ipv4);
    }
    if (ipv6) {
        buf_printf(out, ",[%s]", nic->ipv6);
    }
    buf_puts(out, "\n");
}

static void format_names(const struct nic_changes *changes, const struct known_nic *nic, struct buf *out)
{
    const char *const addresses[] = {nic->ipv4, nic->ipv6};
    const char *domain = network__get(changes->network, "dns.domain");
    char label[LABEL_BYTES];
    if (str_eq(network__get(changes->network, "dns.mode"), "none")) {
        return;
    }
    names__label(nic->name, label);
    buf_printf(out, "#%s,%s %s\n", nic->hwaddr, label, nic->name); /* for covey-dns */
    for (size_t i = 0; i < countof(addresses); i++) {
        if (*addresses[i] != '\0') {
            buf_printf(out, "%s %s.%s\n", addresses[i], label, domain);
        }
    }
}

static const struct host_directory {
    const char *name;
    void (*format)(const struct nic_changes *changes, const struct known_nic *nic, struct buf *out);
    bool has_leases;
} directories[] = {{OVERLAY_DHCP_DIRECTORY, format_dhcp_entry, true}, {OVERLAY_NAMES_DIRECTORY, format_names, false}};

/* Changes whenever a file is added or deleted; -1 if a directory is missing. */
static int64_t stamp_directories(const struct network *network)
{
    uint64_t stamp = 0;
    bool exist = true;
    for (size_t i = 0; i < countof(directories); i++) {
        char *path = xasprintf("%s/%s", network->dir, directories[i].name);
        struct stat st = {0};
        exist = stat(path, &st) == 0 && exist;
        stamp += (uint64_t)st.st_mtim.tv_sec * 1000000000 + (uint64_t)st.st_mtim.tv_nsec;
        free(path);
    }
    return exist ? (int64_t)(stamp & INT64_MAX) : -1;
}

bool overlay__has_directories(const struct network *network)
{
    return stamp_directories(network) >= 0;
}

bool overlay__has_its_files(const struct network *network)
{
    const struct overlay_state *state = network->driver_state;
    return !state->has_nics || state->files_stamp == stamp_directories(network);
}

/* dnsmasq ignores names that start with a dot, and reads the file when it is renamed. */
static int replace_file(const char *directory, const char *path, const struct buf *text, struct error *err)
{
    char *temporary = xasprintf("%s/.new", directory);
    const int fd = open(temporary, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0644);
    const bool written = fd >= 0 && fchmod(fd, 0644) == 0 && write(fd, text->data, text->len) == (ssize_t)text->len;
    const bool done = (fd < 0 || close(fd) == 0) && written && rename(temporary, path) == 0;
    const int status = done ? STATUS_OK : error_errno(err, errno, "Failed to write %s", path);
    free(temporary);
    return status;
}

/* Makes the file of one NIC match it; `nic` is NULL if it is gone. */
static int update_file(struct nic_changes *changes, const struct host_directory *kind, int64_t id,
                       const struct known_nic *nic, struct error *err)
{
    char *directory = xasprintf("%s/%s", changes->network->dir, kind->name);
    char *path = xasprintf("%s/%lld", directory, (long long)id);
    struct buf wanted = {0};
    struct buf present = {0};
    int status = STATUS_OK;
    if (nic != NULL) {
        kind->format(changes, nic, &wanted);
    }
    const bool exists = file_read(path, HOST_FILE_BYTES_MAX, &present, ERROR_IGNORED) == STATUS_OK;
    const bool outdated = exists && (wanted.len == 0 || !str_eq(present.data, wanted.data));
    if (outdated && kind->has_leases && present.len > 0) {
        /* dnsmasq gives no client an address that it has leased to another. */
        present.data[strcspn(present.data, ",")] = '\0';
        dns__release(changes->network, present.data);
    }
    if (outdated && wanted.len == 0 && unlink(path) != 0) {
        status = error_errno(err, errno, "Failed to delete %s", path);
    } else if ((outdated || !exists) && wanted.len > 0) {
        status = replace_file(directory, path, &wanted, err);
    }
    changes->reload = changes->reload || outdated;
    buf_free(&wanted);
    buf_free(&present);
    free(path);
    free(directory);
    return status;
}

static int reconcile_directory(struct nic_changes *changes, const struct host_directory *kind, struct error *err)
{
    char *path = xasprintf("%s/%s", changes->network->dir, kind->name);
    int status = dir_make(path, 0755, err);
    DIR *directory = status == STATUS_OK && changes->state->has_nics ? opendir(path) : NULL;
    free(path);
    if (directory == NULL) {
        return status;
    }
    for (const struct dirent *entry; status == STATUS_OK && (entry = readdir(directory)) != NULL;) {
        const struct known_nic *nic = NULL;
        int64_t id = 0;
        if (parse_i64(entry->d_name, 0, INT64_MAX, &id) != 0) {
            continue;
        }
        HASH_FIND(hh, changes->state->nics, &id, sizeof id, nic);
        if (nic == NULL) {
            status = update_file(changes, kind, id, NULL, err);
        }
    }
    closedir(directory);
    for (const struct known_nic *nic = changes->state->nics; nic != NULL && status == STATUS_OK; nic = nic->hh.next) {
        status = update_file(changes, kind, nic->id, nic, err);
    }
    return status;
}

/* ---- forwarding entries ---- */

/* A remote MAC address has two entries: the bridge's, which selects the tunnel, and the tunnel's, which selects the
 * member. `destination` is NULL for the former. */
static void add_entry(struct nic_changes *changes, const char *hwaddr, const char *destination)
{
    if (destination == NULL) {
        buf_printf(&changes->additions, "fdb replace %s dev %s master static\n", hwaddr, changes->tunnel);
        return;
    }
    buf_printf(&changes->additions, "fdb %s %s dev %s self dst %s\n",
               str_eq(hwaddr, FLOOD_HWADDR) ? "append" : "replace", hwaddr, changes->tunnel, destination);
}

static void delete_entry(struct nic_changes *changes, const char *hwaddr, const char *destination)
{
    buf_printf(&changes->deletions, "fdb del %s dev %s %s%s\n", hwaddr, changes->tunnel,
               destination != NULL ? "self dst " : "master", destination != NULL ? destination : "");
}

/* The sets of entries are JSON objects with the keys "MAC DESTINATION", or "MAC" for an entry of the bridge. */
static void put_entry(json_t *entries, const char *hwaddr, const char *destination)
{
    char key[HWADDR_BYTES + SUBNET_TEXT_MAX + 1];
    snprintf(key, sizeof key, "%s%s%s", hwaddr, destination != NULL ? " " : "", destination != NULL ? destination : "");
    json_object_set_new(entries, key, json_true());
}

static json_t *list_wanted_entries(const struct overlay_state *state)
{
    json_t *entries = json_object();
    for (size_t i = 0; i < state->topology->n_members; i++) {
        const OverlayMember *member = state->topology->members[i];
        if (overlay__is_peer(state, member)) {
            put_entry(entries, FLOOD_HWADDR, member->tunnel_address);
            put_entry(entries, member->hwaddr, member->tunnel_address);
            put_entry(entries, member->hwaddr, NULL);
        }
    }
    for (const struct known_nic *nic = state->nics; nic != NULL; nic = nic->hh.next) {
        const OverlayMember *peer = overlay__find_peer(state, nic->member);
        if (peer != NULL) {
            put_entry(entries, nic->hwaddr, peer->tunnel_address);
            put_entry(entries, nic->hwaddr, NULL);
        }
    }
    return entries;
}

static int read_present_entries(const char *tunnel, json_t *entries, struct error *err)
{
    struct buf text = {0};
    char *rest = NULL;
    const int status = tool__run((const char *const[]){"bridge", "fdb", "show", "dev", tunnel, NULL}, NULL, &text, err);
    for (char *line = text.len > 0 ? strtok_r(text.data, "\n", &rest) : NULL; line != NULL;
         line = strtok_r(NULL, "\n", &rest)) {
        char hwaddr[HWADDR_BYTES];
        char destination[SUBNET_TEXT_MAX];
        const int fields = sscanf(line, "%17s dst %63s", hwaddr, destination);
        if (fields == 2 || (fields == 1 && strstr(line, " static") != NULL)) {
            put_entry(entries, hwaddr, fields == 2 ? destination : NULL);
        }
    }
    buf_free(&text);
    return status;
}

/* Calls `act` for the entries of `these` that `those` lacks. */
static void for_each_difference(struct nic_changes *changes, json_t *these, const json_t *those, bool only_flood,
                                void (*act)(struct nic_changes *changes, const char *hwaddr, const char *destination))
{
    const char *key = NULL;
    const json_t *value = NULL;
    json_object_foreach(these, key, value)
    {
        char hwaddr[HWADDR_BYTES];
        const char *space = strchr(key, ' ');
        snprintf(hwaddr, sizeof hwaddr, "%.17s", key);
        if (json_object_get(those, key) == NULL && (!only_flood || str_eq(hwaddr, FLOOD_HWADDR))) {
            act(changes, hwaddr, space != NULL ? space + 1 : NULL);
        }
    }
}

static int reconcile_entries(struct nic_changes *changes, struct error *err)
{
    if (*changes->state->own->tunnel_address == '\0') {
        return STATUS_OK;
    }
    json_t *wanted = list_wanted_entries(changes->state);
    json_t *present = json_object();
    const int status = read_present_entries(changes->tunnel, present, err);
    /* While the NICs are unknown, the entries from before the daemon's restart are the best that the host has. */
    for_each_difference(changes, present, wanted, !changes->state->has_nics, delete_entry);
    for_each_difference(changes, wanted, present, false, add_entry);
    json_decref(wanted);
    json_decref(present);
    return status;
}

int overlay__reconcile_nics(const struct network *network, struct error *err)
{
    struct nic_changes changes = begin_changes(network);
    int status = STATUS_OK;
    for (size_t i = 0; i < countof(directories) && status == STATUS_OK; i++) {
        status = reconcile_directory(&changes, &directories[i], err);
    }
    if (status == STATUS_OK) {
        status = reconcile_entries(&changes, err);
    }
    ((struct overlay_state *)network->driver_state)->files_stamp = stamp_directories(network);
    return finish_changes(&changes, status, err);
}

/* ---- updates from the leader ---- */

static bool is_address_or_empty(const char *text)
{
    struct subnet address;
    return *text == '\0' || address_parse(text, &address) == 0;
}

/* The values end up in command lines and in dnsmasq's files. */
static int check_nics(const OverlayUpdate *update, struct error *err)
{
    for (size_t i = 0; i < update->n_nics; i++) {
        const Covey__Internal__V1__OverlayNic *nic = update->nics[i];
        const size_t length = strspn(nic->name, "abcdefghijklmnopqrstuvwxyz0123456789-_");
        if (length == 0 || length >= OVERLAY_NAME_BYTES || nic->name[length] != '\0' || !device_is_mac(nic->hwaddr) ||
            !is_address_or_empty(nic->ipv4) || !is_address_or_empty(nic->ipv6)) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "NIC %lld of the overlay has an invalid name or address",
                             (long long)nic->id);
        }
    }
    return STATUS_OK;
}

/* Returns NULL if the NIC is unknown. The caller frees it. */
static struct known_nic *take_nic(struct overlay_state *state, int64_t id)
{
    struct known_nic *nic = NULL;
    HASH_FIND(hh, state->nics, &id, sizeof id, nic);
    if (nic != NULL) {
        HASH_DEL(state->nics, nic);
    }
    return nic;
}

static const struct known_nic *add_nic(struct overlay_state *state, const Covey__Internal__V1__OverlayNic *given)
{
    struct known_nic *nic = xcalloc(1, sizeof *nic + strlen(given->project) + 1);
    memcpy(nic->project, given->project, strlen(given->project));
    free(take_nic(state, given->id));
    nic->id = given->id;
    nic->member = given->member;
    snprintf(nic->name, sizeof nic->name, "%s", given->name);
    snprintf(nic->hwaddr, sizeof nic->hwaddr, "%s", given->hwaddr);
    snprintf(nic->ipv4, sizeof nic->ipv4, "%s", given->ipv4);
    snprintf(nic->ipv6, sizeof nic->ipv6, "%s", given->ipv6);
    HASH_ADD(hh, state->nics, id, sizeof nic->id, nic);
    return nic;
}

void overlay__free_nics(struct overlay_state *state)
{
    struct known_nic *nic = state->nics;
    HASH_CLEAR(hh, state->nics);
    while (nic != NULL) {
        struct known_nic *next = nic->hh.next;
        free(nic);
        nic = next;
    }
    state->has_nics = false;
}

int overlay__replace_nics(const struct network *network, const OverlayUpdate *update, struct error *err)
{
    struct overlay_state *state = network->driver_state;
    if (check_nics(update, err) != STATUS_OK) {
        return (int)err->code;
    }
    overlay__free_nics(state);
    for (size_t i = 0; i < update->n_nics; i++) {
        add_nic(state, update->nics[i]);
    }
    state->has_nics = true;
    return STATUS_OK;
}

/* Replaces the NIC with this ID by `given`, which is NULL for a removal. */
static int change_nic(struct nic_changes *changes, int64_t id, const Covey__Internal__V1__OverlayNic *given,
                      struct error *err)
{
    struct overlay_state *state = changes->network->driver_state;
    struct known_nic *old = take_nic(state, id);
    const struct known_nic *nic = given != NULL ? add_nic(state, given) : NULL;
    const OverlayMember *from = old != NULL ? overlay__find_peer(state, old->member) : NULL;
    const OverlayMember *to = nic != NULL ? overlay__find_peer(state, nic->member) : NULL;
    if (from != NULL && (to == NULL || !str_eq(old->hwaddr, nic->hwaddr))) {
        delete_entry(changes, old->hwaddr, from->tunnel_address);
        delete_entry(changes, old->hwaddr, NULL);
    }
    if (to != NULL) {
        add_entry(changes, nic->hwaddr, to->tunnel_address);
        add_entry(changes, nic->hwaddr, NULL);
    }
    isolation__change_overlay_nic(changes->network, old, nic);
    free(old);
    for (size_t i = 0; i < countof(directories); i++) {
        if (update_file(changes, &directories[i], id, nic, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int overlay__change_nics(const struct network *network, const OverlayUpdate *update, struct error *err)
{
    struct nic_changes changes = begin_changes(network);
    if (check_nics(update, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = STATUS_OK;
    const bool had_its_files = overlay__has_its_files(network);
    for (size_t i = 0; i < update->n_removed_nics && status == STATUS_OK; i++) {
        status = change_nic(&changes, update->removed_nics[i], NULL, err);
    }
    for (size_t i = 0; i < update->n_nics && status == STATUS_OK; i++) {
        status = change_nic(&changes, update->nics[i]->id, update->nics[i], err);
    }
    if (had_its_files) {
        ((struct overlay_state *)network->driver_state)->files_stamp = stamp_directories(network);
    }
    if (finish_changes(&changes, status, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (update->n_nics + update->n_removed_nics == 0) {
        return STATUS_OK;
    }
    return firewall__apply(network, NULL, err); /* The rules of a forward depend on where its target is. */
}
