/* See config.h. */
#include "config.h"

#include "server/model/known_hosts.h"
#include "server/model/network_rules.h"
#include "state.h"
#include <glob.h>
#include <ifaddrs.h>
#include <linux/if_addr.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define OWNER_PREFIX "# Managed by the covey cluster "

enum {
    FILE_BYTES_MAX = 1 << 20,
    FLAGS_COLUMN = 4, /* in /proc/net/if_inet6, after the address */
};

/* Debian 13's managers cannot load the autoscaler or the optional modules, so none is relied on. */
static const char template[] = OWNER_PREFIX "%s\n"
                                            "# covey updates mon_host, host, crush_location and the *_addr keys, and "
                                            "keeps all other lines.\n"
                                            "[global]\n"
                                            "fsid = %s\n"
                                            "mon_host = \n"
                                            "host = \n"
                                            "%s"
                                            "ms_bind_ipv4 = %s\n"
                                            "ms_bind_ipv6 = %s\n"
                                            "auth_allow_insecure_global_id_reclaim = false\n"
                                            "ms_cluster_mode = secure\n"
                                            "ms_service_mode = secure\n"
                                            "ms_client_mode = secure\n"
                                            "rbd_default_map_options = ms_mode=secure\n"
                                            "osd_pool_default_size = 3\n"
                                            "osd_pool_default_min_size = 2\n"
                                            "osd_pool_default_pg_autoscale_mode = off\n"
                                            "mgr_initial_modules = \n"
                                            "[mon]\n"
                                            "public_addr = \n"
                                            "mon_allow_pool_delete = true\n"
                                            "[mgr]\n"
                                            "public_addr = \n"
                                            "[osd]\n"
                                            "public_addr = \n"
                                            "cluster_addr = \n"
                                            "crush_location = \n";

static char *read_text(const char *path, struct arena *arena, struct error *err)
{
    struct buf text = {0};
    const int status = file_read(path, FILE_BYTES_MAX, &text, err);
    char *copy = status == STATUS_OK ? arena_strdup(arena, text.len > 0 ? text.data : "") : NULL;
    buf_free(&text);
    return copy;
}

const char *ceph_config_owner(struct arena *arena)
{
    char *rest = read_text(CEPH_CONFIG, arena, ERROR_IGNORED);
    for (const char *line = strsep(&rest, "\n"); line != NULL; line = strsep(&rest, "\n")) {
        if (str_prefix(line, OWNER_PREFIX)) {
            line += strlen(OWNER_PREFIX);
            return arena_strndup(arena, line, strcspn(line, " \r"));
        }
    }
    return "";
}

/* Returns the position of the value if the line sets this key, and otherwise NULL. */
static const char *value_in_line(const char *line, const char *key)
{
    line += strspn(line, " \t");
    if (!str_prefix(line, key)) {
        return NULL;
    }
    line += strlen(key);
    line += strspn(line, " \t");
    return *line == '=' ? line + 1 + strspn(line + 1, " \t") : NULL;
}

const char *ceph_config_get(const char *key, struct arena *arena)
{
    char *rest = read_text(CEPH_CONFIG, arena, ERROR_IGNORED);
    for (const char *line = strsep(&rest, "\n"); line != NULL; line = strsep(&rest, "\n")) {
        const char *value = value_in_line(line, key);
        if (value != NULL) {
            return arena_strndup(arena, value, strcspn(value, " \t\r#;"));
        }
    }
    return "";
}

static const char *replace_value(const char *text, const char *key, const char *value, struct arena *arena)
{
    struct buf out = {0};
    char *rest = arena_strdup(arena, text);
    for (const char *line = strsep(&rest, "\n"); line != NULL; line = strsep(&rest, "\n")) {
        buf_puts(&out, value_in_line(line, key) != NULL ? arena_printf(arena, "%s = %s", key, value) : line);
        buf_puts(&out, rest != NULL ? "\n" : "");
    }
    text = arena_strdup(arena, out.len > 0 ? out.data : "");
    buf_free(&out);
    return text;
}

bool ceph_config_has_daemons(void)
{
    glob_t found = {0};
    const bool any = glob(CEPH_DATA "/{mon,mgr,osd}/ceph-*", GLOB_BRACE, NULL, &found) == 0;
    globfree(&found);
    return any;
}

bool ceph_config_has_ceph(void)
{
    return access(CEPH_CONFIG, F_OK) == 0 || access(CEPH_KEYRING, F_OK) == 0 || ceph_config_has_daemons();
}

/* ---- addresses ---- */

static char *numeric_host(const struct sockaddr *address, struct arena *arena)
{
    char text[NI_MAXHOST];
    const socklen_t size = address->sa_family == AF_INET ? sizeof(struct sockaddr_in) : sizeof(struct sockaddr_in6);
    return getnameinfo(address, size, text, sizeof text, NULL, 0, NI_NUMERICHOST) == 0 ? arena_strdup(arena, text)
                                                                                       : NULL;
}

/* Whether the kernel replaces this IPv6 address after some hours, for privacy. */
static bool is_temporary(const struct in6_addr *address, struct arena *arena)
{
    char hex[2 * sizeof address->s6_addr + 1];
    for (size_t i = 0; i < sizeof address->s6_addr; i++) {
        (void)snprintf(hex + 2 * i, sizeof hex - 2 * i, "%02x", address->s6_addr[i]); /* it fits */
    }
    const char *table = read_text("/proc/net/if_inet6", arena, ERROR_IGNORED);
    char *field = table != NULL ? strstr(table, hex) : NULL;
    unsigned long flags = 0;
    if (field == NULL) {
        return false;
    }
    field += strlen(hex);
    for (int i = 0; i < FLAGS_COLUMN; i++) {
        flags = strtoul(field, &field, 16);
    }
    return (flags & IFA_F_TEMPORARY) != 0;
}

/* The kernel lists the newest IPv6 address first, which may be a temporary one, or one that fails over to other hosts.
 * The latter has no subnet. */
static bool may_vanish(const struct ifaddrs *one, struct arena *arena)
{
    if (one->ifa_addr->sa_family != AF_INET6 || one->ifa_netmask == NULL) {
        return false;
    }
    const struct sockaddr_in6 *address = (const void *)one->ifa_addr, *mask = (const void *)one->ifa_netmask;
    return mask->sin6_addr.s6_addr[sizeof mask->sin6_addr.s6_addr - 1] == UINT8_MAX ||
           is_temporary(&address->sin6_addr, arena);
}

size_t ceph_config_list_addresses(struct arena *arena, char ***out)
{
    struct ifaddrs *all = NULL;
    size_t count = 0, lasting = 0;
    *out = NULL;
    if (getifaddrs(&all) != 0) {
        return 0;
    }
    for (const struct ifaddrs *one = all; one != NULL; one = one->ifa_next) {
        char *text = one->ifa_addr != NULL ? numeric_host(one->ifa_addr, arena) : NULL;
        if (text == NULL) {
            continue;
        }
        *out = (char **)arena_grow(arena, (void *)*out, count, sizeof **out);
        const size_t at = may_vanish(one, arena) ? count : lasting++;
        memmove((void *)(*out + at + 1), (void *)(*out + at), (count++ - at) * sizeof **out);
        (*out)[at] = text;
    }
    freeifaddrs(all);
    return count;
}

static bool is_loopback(const char *address)
{
    return str_prefix(address, "127.") || str_eq(address, "::1");
}

const char *ceph_address_in(const char *network, char *const *addresses, size_t count)
{
    struct subnet subnet, address;
    for (size_t i = 0; i < count; i++) {
        if (subnet_parse(network, &subnet) == 0 && address_parse(addresses[i], &address) == 0 &&
            subnet_contains(&subnet, &address) && !is_loopback(addresses[i])) {
            return addresses[i];
        }
    }
    return NULL;
}

const char *ceph_resolve_member_address(const char *address, struct arena *arena)
{
    struct addrinfo *found = NULL;
    const char *host = address + (*address == '[');
    host = arena_strndup(arena, host, strcspn(host, *address == '[' ? "]" : ":"));
    if (known_hosts_lookup(host, NULL, &(struct addrinfo){.ai_socktype = SOCK_STREAM}, &found) != 0) {
        return NULL;
    }
    const char *text = numeric_host(found->ai_addr, arena);
    freeaddrinfo(found);
    return text;
}

const char *ceph_config_choose_address(const struct ceph_self *self, const char *network, struct arena *arena,
                                       struct error *err)
{
    char **own = NULL;
    const size_t count = ceph_config_list_addresses(arena, &own);
    const char *address =
        str_empty(network) ? ceph_resolve_member_address(self->address, arena) : ceph_address_in(network, own, count);
    if (address == NULL) {
        error_set(err, STATUS_FAILED_PRECONDITION, "This host has no address for Ceph in %s",
                  str_empty(network) ? self->address : network);
        return NULL;
    }
    return strchr(address, ':') != NULL ? arena_printf(arena, "[%s]", address) : address;
}

/* ---- the files ---- */

int ceph_config_read(struct arena *arena, CephAccess *out, struct error *err)
{
    covey__internal__v1__ceph_access__init(out);
    char *keyring = read_text(CEPH_KEYRING, arena, err);
    const char *text = keyring != NULL ? read_text(CEPH_CONFIG, arena, err) : NULL;
    if (text == NULL) {
        return (int)err->code;
    }
    for (char *rest = (char *)text, *line = NULL; (line = strsep(&rest, "\n")) != NULL;) {
        const char *monitors = value_in_line(line, "mon_host"); /* has spaces, unlike the other values */
        out->monitors = monitors != NULL ? (char *)monitors : out->monitors;
    }
    out->fsid = (char *)ceph_config_get("fsid", arena);
    out->network = (char *)ceph_config_get("public_network", arena);
    out->keyring = keyring;
    return STATUS_OK;
}

static int write_if_changed(const char *path, const char *text, mode_t mode, struct arena *arena, struct error *err)
{
    return str_eq(read_text(path, arena, ERROR_IGNORED), text) ? STATUS_OK
                                                               : file_write_atomic(path, text, strlen(text), mode, err);
}

/* Returns ceph.conf with this host's name and address, or NULL with an error. `text` is NULL if there is no file. */
static const char *name_host(const char *text, const struct ceph_self *self, const CephAccess *access,
                             struct arena *arena, struct error *err)
{
    const char *name = ceph_host_name(self->name, self->id, arena);
    const char *address = ceph_config_choose_address(self, access->network, arena, err);
    if (address == NULL) {
        return NULL;
    }
    const bool ipv6 = *address == '[';
    address = ipv6 ? arena_strndup(arena, address + 1, strlen(address) - 2) : address; /* brackets mean a list there */
    if (text == NULL) {
        text = arena_printf(arena, template, self->cluster_id, access->fsid,
                            str_empty(access->network) ? ""
                                                       : arena_printf(arena, "public_network = %s\n", access->network),
                            ipv6 ? "false" : "true", ipv6 ? "true" : "false");
    }
    text = replace_value(text, "host", name, arena);
    text = replace_value(text, "crush_location", arena_printf(arena, "root=default host=%s", name), arena);
    return replace_value(replace_value(text, "public_addr", address, arena), "cluster_addr", address, arena);
}

int ceph_config_write(const struct ceph_self *self, const CephAccess *access, struct arena *arena, struct error *err)
{
    const char *text = NULL;
    if (!uuid_valid(access->fsid) || str_empty(access->monitors) || !str_plain(access->monitors) ||
        !str_plain(access->network) || str_empty(access->keyring) || str_empty(self->cluster_id)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Ceph's configuration is incomplete");
    }
    if (ceph_config_has_ceph()) {
        if (!str_eq(ceph_config_owner(arena), self->cluster_id) ||
            !str_eq(ceph_config_get("fsid", arena), access->fsid)) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "This host has files of another Ceph cluster in /etc/ceph or " CEPH_DATA);
        }
        if ((text = read_text(CEPH_CONFIG, arena, err)) == NULL) {
            return (int)err->code;
        }
    }
    /* Ceph knows the daemons by their name and address, so those stay while the host has any. */
    const bool settled = ceph_config_has_daemons() && ceph_host_member(ceph_config_get("host", arena)) == self->id;
    if ((text == NULL || !settled) && (text = name_host(text, self, access, arena, err)) == NULL) {
        return (int)err->code;
    }
    if (dir_make("/etc/ceph", 0755, err) != STATUS_OK ||
        write_if_changed(CEPH_CONFIG, replace_value(text, "mon_host", access->monitors, arena), 0644, arena, err) !=
            STATUS_OK) {
        return (int)err->code;
    }
    return write_if_changed(CEPH_KEYRING, access->keyring, 0600, arena, err);
}

void ceph_config_remove(void)
{
    if (!ceph_config_has_daemons()) {
        (void)unlink(CEPH_KEYRING); /* a later join names the files that remain */
        (void)unlink(CEPH_CONFIG);
    }
}
