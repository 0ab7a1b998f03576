/* See nic_acls.h. A script's file is replaced only after the kernel has taken the new rules, so a difference between
 * the file and the wanted script means that work is left. An flock on the directory keeps a NIC's own script, which
 * liblxc may run at any time, from loading an older file over newer rules. */
#include "nic_acls.h"

#include "nic_acl_rules.h"
#include "proto/core/passing.h"
#include "server/agent/network/network_private.h"
#include "server/agent/system/link.h"
#include "server/agent/system/nftables.h"
#include "server/agent/system/sysfs.h"
#include "server/model/syntax.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

#define DIRECTORY "%s/networks/.nic-acls" /* No network's name starts with a dot. */
#define OPTIONS_PREFIX "options."
#define SCRIPT_PREFIX "script."

enum { LOCK_SECONDS_MAX = 60, LOCK_POLL_MS = 10, SCRIPT_BYTES_MAX = 256 << 20 };

static const char *file_path(const struct host *host, const char *prefix, const char *interface, struct arena *arena)
{
    return arena_printf(arena, DIRECTORY "/%s%s", host->state_dir, prefix, interface);
}

/* ---- the wanted script ---- */

static const char *gateway_text(const struct network *network, const char *family, struct arena *arena)
{
    struct subnet gateway;
    char text[SUBNET_TEXT_MAX] = "";
    if (network__subnet(network, family, &gateway)) {
        subnet_text(&gateway, false, text);
    }
    return arena_strdup(arena, text);
}

static void describe_network(const struct network *network, struct arena *arena, struct nic_acl_target *out)
{
    const char *ipv4 = gateway_text(network, "ipv4", arena);
    const char *announced = network__get(network, "dns.nameservers");
    struct subnet gateway;
    if (*ipv4 != '\0' && network__bool(network, "ipv4.dhcp")) {
        out->dhcp_servers = arena_printf(arena, "%s,%s", ipv4, network->own_ipv4);
    }
    out->dns_servers = arena_printf(arena, "%s,%s,%s,%s", ipv4, gateway_text(network, "ipv6", arena), network->own_ipv6,
                                    announced != NULL ? announced : "");
    if (network__subnet(network, "ipv6", &gateway)) {
        struct subnet subnet;
        char text[SUBNET_TEXT_MAX];
        char *hwaddr = sysfs_text("", "/sys/class/net/%s/address", network->name);
        subnet_network(&gateway, &subnet);
        subnet_text(&subnet, true, text);
        out->ipv6_subnet = arena_strdup(arena, text);
        out->bridge_hwaddr = mac_unicast_valid(hwaddr) ? arena_strdup(arena, hwaddr) : NULL;
        free(hwaddr);
    }
}

static const char *option_text(const json_t *options, const char *key)
{
    return json_string_value(json_object_get(options, key));
}

static struct nic_acl_default read_default(const json_t *options, const char *direction, struct arena *arena)
{
    const char *action = option_text(options, arena_printf(arena, "security.acls.default.%s.action", direction));
    const char *logged = option_text(options, arena_printf(arena, "security.acls.default.%s.logged", direction));
    struct nic_acl_default result = {.action = str_eq(action, "allow") || str_eq(action, "reject") ? action : "drop"};
    bool on = false;
    result.logged = logged != NULL && parse_bool(logged, &on) == 0 && on;
    return result;
}

/* Returns the name of an ACL that this host lacks, or NULL. Without that ACL the script allows nothing, because its
 * rules might have overridden those of the others. */
static const char *format_script(const struct networks *all, const char *interface, const json_t *record,
                                 struct arena *arena, struct buf *out)
{
    const json_t *options = json_object_get(record, "options");
    const char *bridge = option_text(record, "bridge");
    const char *missing = NULL;
    const Covey__V1__NetworkAcl **acls = NULL;
    const struct network *network = NULL;
    const char *hwaddr = option_text(options, "hwaddr");
    struct nic_acl_target target = {.interface = interface,
                                    .hwaddr = hwaddr != NULL && mac_unicast_valid(hwaddr) ? hwaddr : NULL};
    char name[ACL_ITEM_BYTES];
    for (const char *at = option_text(options, "security.acls"); config__next_item(&at, name, sizeof name);) {
        acls = arena_grow(arena, (void *)acls, target.acl_count, sizeof(void *));
        acls[target.acl_count] = rule_store_acl(all->rules, name);
        if (acls[target.acl_count++] == NULL) {
            missing = arena_strdup(arena, name);
        }
    }
    target.acls = acls;
    target.acl_count = missing == NULL ? target.acl_count : 0;
    target.defaults[NIC_EGRESS] = read_default(missing == NULL ? options : NULL, "egress", arena);
    target.defaults[NIC_INGRESS] = read_default(missing == NULL ? options : NULL, "ingress", arena);
    if (bridge != NULL) {
        HASH_FIND_STR(all->all, bridge, network);
    }
    if (network != NULL && network->driver->manages_addresses) {
        describe_network(network, arena, &target);
    }
    nic_acl_script(&target, out);
    return missing;
}

/* ---- one interface ---- */

static int write_files(const struct host *host, const char *interface, const json_t *record, struct arena *arena,
                       struct error *err)
{
    struct buf script = {0};
    const char *missing = format_script(host->networks, interface, record, arena, &script);
    char *text = json_dumps(record, JSON_COMPACT);
    int status = missing == NULL ? dir_make(arena_printf(arena, DIRECTORY, host->state_dir), 0700, err)
                                 : error_set(err, STATUS_FAILED_PRECONDITION,
                                             "Network ACL \"%s\" does not exist on this member", missing);
    if (status == STATUS_OK) {
        status = file_write_passing(file_path(host, OPTIONS_PREFIX, interface, arena), text, strlen(text), 0600, err);
    }
    if (status == STATUS_OK) {
        status =
            file_write_passing(file_path(host, SCRIPT_PREFIX, interface, arena), script.data, script.len, 0600, err);
    }
    free(text);
    buf_free(&script);
    return status;
}

int nic_acls__set(struct host *host, const char *interface, const char *bridge, const json_t *options,
                  struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    json_t *record = json_pack("{s:s, s:o}", "bridge", bridge, "options", json_deep_copy(options));
    pthread_mutex_lock(&host->networks->lock);
    const int status = write_files(host, interface, record, &arena, err);
    pthread_mutex_unlock(&host->networks->lock);
    json_decref(record);
    arena_clear(&arena);
    return status;
}

int nic_acls__remove(struct host *host, const char *interface, struct error *err)
{
    struct arena arena;
    struct buf script = {0};
    int status = STATUS_OK;
    arena_init(&arena);
    const char *options = file_path(host, OPTIONS_PREFIX, interface, &arena);
    if (access(options, F_OK) == 0) { /* Most NICs have no ACLs, and need not wait for the lock. */
        const char *table = arena_printf(&arena, "netdev covey_" NIC_ACL_TABLE_PREFIX "%s", interface);
        buf_printf(&script, "add table %s\ndelete table %s\n", table, table);
        pthread_mutex_lock(&host->networks->lock);
        status = nft__commit(&script, err);
        if (status == STATUS_OK || !tool__interface(interface)) {
            unlink(file_path(host, SCRIPT_PREFIX, interface, &arena));
            unlink(options);
        }
        pthread_mutex_unlock(&host->networks->lock);
    }
    arena_clear(&arena);
    return status;
}

void nic_acls__add_commands(const struct host *host, const char *interface, struct buf *script)
{
    char *directory = xasprintf(DIRECTORY, host->state_dir);
    buf_puts(script, "acls='");
    for (const char *c = directory; *c != '\0'; c++) {
        if (*c == '\'') {
            buf_puts(script, "'\\''");
        } else {
            buf_add(script, c, 1);
        }
    }
    buf_puts(script, "'\nfilters='");
    nic_acl_return_filters(interface, script);
    buf_printf(script,
               "'\nwhy=$(echo \"$filters\" | tc -batch - 2>&1 &&\n"
               "flock -w %d \"$acls\" nft -f \"$acls/" SCRIPT_PREFIX "%s\" 2>&1) || {\n"
               "echo \"The host cannot enforce security.acls: ${why#*Error: }\" | head -n 1 >&2\nexit 1\n}\n",
               LOCK_SECONDS_MAX, interface);
    free(directory);
}

/* ---- all interfaces ---- */

struct refresh {
    const struct host *host;
    struct arena arena;
    struct outdated_nic {
        const char *interface, *script;
    } * nics;
    size_t count;
};

static bool has_lost_rules(const char *interface, const char *script, struct arena *arena)
{
    const struct nft_table table = {"netdev", arena_printf(arena, NIC_ACL_TABLE_PREFIX "%s", interface)};
    size_t wanted = 0;
    size_t found = 0;
    for (const char *at = script; (at = strstr(at, "\n    ")) != NULL; at++) {
        wanted++;
    }
    /* After an error, the attempt to load the table reports the cause. */
    return tool__interface(interface) &&
           (nft__count_rules(table, &found, ERROR_IGNORED) != STATUS_OK || found < wanted);
}

/* A power failure may leave a file empty, but no interface outlives that. */
static void compare_nic(struct refresh *in, const char *interface, bool verify)
{
    struct buf wanted = {0};
    struct buf stored = {0};
    json_t *record = json_load_file(file_path(in->host, OPTIONS_PREFIX, interface, &in->arena), 0, NULL);
    if (record == NULL) {
        return;
    }
    format_script(in->host->networks, interface, record, &in->arena, &wanted);
    const char *path = file_path(in->host, SCRIPT_PREFIX, interface, &in->arena);
    if (file_read(path, SCRIPT_BYTES_MAX, &stored, ERROR_IGNORED) != STATUS_OK || !str_eq(stored.data, wanted.data) ||
        (verify && has_lost_rules(interface, wanted.data, &in->arena))) {
        in->nics = arena_grow(&in->arena, in->nics, in->count, sizeof *in->nics);
        in->nics[in->count++] = (struct outdated_nic){interface, arena_strdup(&in->arena, wanted.data)};
    }
    buf_free(&wanted);
    buf_free(&stored);
    json_decref(record);
}

/* Loads the tables of those interfaces that exist. The others get theirs from the file when they are created. */
static int load_tables(const struct outdated_nic *nics, size_t count, struct error *err)
{
    struct buf script = {0};
    for (size_t i = 0; i < count; i++) {
        if (tool__interface(nics[i].interface)) {
            buf_puts(&script, nics[i].script);
        }
    }
    return script.len > 0 ? nft__commit(&script, err) : STATUS_OK;
}

/* nft reads all of the host's tables when it starts, so one run loads all NICs. If that fails, each is tried alone. */
static int update_nics(struct refresh *in, struct error *err)
{
    const bool loaded = load_tables(in->nics, in->count, ERROR_IGNORED) == STATUS_OK;
    int status = STATUS_OK;
    for (size_t i = 0; i < in->count; i++) {
        const struct outdated_nic *nic = &in->nics[i];
        const char *path = file_path(in->host, SCRIPT_PREFIX, nic->interface, &in->arena);
        struct error one = ERROR_INIT;
        const bool failed = !loaded && load_tables(nic, 1, &one) != STATUS_OK && tool__interface(nic->interface);
        if (failed || file_write_passing(path, nic->script, strlen(nic->script), 0600, &one) != STATUS_OK) {
            *err = one;
            status = error_prefix(err, "Failed to update the ACLs of the NIC with interface %s", nic->interface);
        }
    }
    return status;
}

static int update_with_lock(struct refresh *in, const char *directory, struct error *err)
{
    const int fd = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return error_errno(err, errno, "Failed to open %s", directory);
    }
    const int64_t until_ms = time_mono_ms() + (int64_t)LOCK_SECONDS_MAX * 1000;
    bool locked = flock(fd, LOCK_EX | LOCK_NB) == 0;
    while (!locked && errno == EWOULDBLOCK && time_mono_ms() < until_ms) {
        poll(NULL, 0, LOCK_POLL_MS);
        locked = flock(fd, LOCK_EX | LOCK_NB) == 0;
    }
    const int status = locked ? update_nics(in, err) : error_errno(err, errno, "Failed to lock %s", directory);
    flock(fd, LOCK_UN); /* A child of another thread may share the descriptor until it executes its program. */
    close(fd);
    return status;
}

int nic_acls__refresh(const struct host *host, bool verify, struct error *err)
{
    struct refresh in = {.host = host};
    struct condition condition = {.kind = WARNING_NETWORK_RULES, .object = CONDITION_HOST, .part = "nic-acls"};
    arena_init(&in.arena);
    const char *directory = arena_printf(&in.arena, DIRECTORY, host->state_dir);
    json_t *files = sysfs_names("", directory, OPTIONS_PREFIX);
    for (size_t i = 0; i < json_array_size(files); i++) {
        compare_nic(&in, json_string_value(json_array_get(files, i)) + strlen(OPTIONS_PREFIX), verify);
    }
    const int status = in.count > 0 ? update_with_lock(&in, directory, err) : STATUS_OK;
    if (status != STATUS_OK) {
        condition.cause = err->text;
        condition_set(&condition);
        host->networks->repair.nic_acls_failed = true;
    } else if (verify) { /* Only this comparison shows that nothing is left to do. */
        condition_clear(&condition);
        host->networks->repair.nic_acls_failed = false;
    }
    json_decref(files);
    arena_clear(&in.arena);
    return status;
}
