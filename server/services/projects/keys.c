/* Configuration keys of projects as data. Pure. */
#include "server/core/base/keys.h"
#include "projects.h"
#include "server/core/base/quota.h"
#include "server/model/network_rules.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* The check gives the reason for a refusal, without the key. */
typedef int check_fn(const char *value, struct error *err);

static int refuse(struct error *err, const char *why, const char *value)
{
    return error_set(err, STATUS_INVALID_ARGUMENT, "%s \"%.64s\"", why, value);
}

static int is_bool(const char *value, struct error *err)
{
    bool flag;
    return parse_bool(value, &flag) == 0 ? STATUS_OK : refuse(err, "Invalid value for a boolean", value);
}

static int is_count(const char *value, struct error *err)
{
    int64_t number;
    return parse_i64(value, 0, UINT32_MAX, &number) == 0 ? STATUS_OK : refuse(err, "Invalid value for uint32", value);
}

static int is_size(const char *value, struct error *err)
{
    int64_t bytes;
    return quota_parse(QUOTA_DISK, value, &bytes) == 0 ? STATUS_OK : refuse(err, "Invalid value for a size", value);
}

/* Each part of a comma list, without the blanks around it. */
static int each(const char *list, bool (*fits)(const char *item), const char *why, struct error *err)
{
    char *copy = xstrdup(list), *rest = copy, *item;
    int status = STATUS_OK;
    while (status == STATUS_OK && (item = strsep(&rest, ",")) != NULL) {
        item += strspn(item, " ");
        for (size_t end = strlen(item); end > 0 && item[end - 1] == ' '; end--) {
            item[end - 1] = '\0';
        }
        status = fits(item) ? STATUS_OK : refuse(err, why, item);
    }
    free(copy);
    return status;
}

static bool is_word(const char *item)
{
    return *item != '\0' && str_plain(item);
}

static int is_list(const char *value, struct error *err)
{
    return each(value, is_word, "Invalid list entry", err);
}

static bool is_path(const char *item)
{
    const char *last = strrchr(item, '/');
    return *item == '/' && str_plain(item) && strstr(item, "/../") == NULL && !str_eq(last, "/..");
}

static int are_paths(const char *value, struct error *err)
{
    return each(value, is_path, "Must be absolute file path:", err);
}

/* "1000" or "1000-1999" */
static bool is_range(const char *item)
{
    char first[12];
    const size_t length = strcspn(item, "-");
    int64_t from = 0, to = 0;
    snprintf(first, sizeof first, "%.*s", (int)(length < sizeof first ? length : 0), item);
    return parse_i64(first, 0, UINT32_MAX, &from) == 0 &&
           (item[length] == '\0' || parse_i64(item + length + 1, from, UINT32_MAX, &to) == 0);
}

static int are_ranges(const char *value, struct error *err)
{
    return each(value, is_range, "Invalid range of ids", err);
}

/* "lxdbr0:192.0.2.0/24" */
static bool is_subnet_of(const char *item)
{
    const char *subnet = strchr(item, ':'), *slash = subnet != NULL ? strchr(subnet, '/') : NULL;
    char address[INET6_ADDRSTRLEN];
    struct in6_addr parsed;
    int64_t bits = 0;
    if (slash == NULL || subnet == item || (size_t)(slash - subnet) > sizeof address) {
        return false;
    }
    snprintf(address, sizeof address, "%.*s", (int)(slash - subnet - 1), subnet + 1);
    const bool v4 = inet_pton(AF_INET, address, &parsed) == 1;
    return (v4 || inet_pton(AF_INET6, address, &parsed) == 1) && parse_i64(slash + 1, 0, v4 ? 32 : 128, &bits) == 0;
}

static bool is_whole_subnet(const char *item)
{
    const char *subnet = strchr(item, ':') + 1, *slash = strchr(subnet, '/');
    struct subnet given, network;
    char address[INET6_ADDRSTRLEN];
    snprintf(address, sizeof address, "%.*s", (int)(slash - subnet), subnet);
    if (address_parse(address, &given) != 0) {
        return false;
    }
    given.prefix = (unsigned)atoi(slash + 1);
    subnet_network(&given, &network);
    return memcmp(given.address, network.address, sizeof given.address) == 0;
}

int projects__check_new(const struct settings *before, const struct settings *after, struct error *err)
{
    static const char key[] = "restricted.networks.subnets";
    const char *value = settings_get(after, key);
    return value == NULL || str_eq(value, settings_get(before, key)) ||
                   each(value, is_whole_subnet, "Address bits behind the prefix of a subnet must be zero:", err) ==
                       STATUS_OK
               ? STATUS_OK
               : error_prefix(err, "Invalid project configuration key \"%s\" value", key);
}

static int are_subnets(const char *value, struct error *err)
{
    return each(value, is_subnet_of, "Must be <uplink network>:<subnet>:", err);
}

#define ALLOW "allow block"

/* `server`: it stands in for the server's key of the same name. */
static const struct key {
    const char *name;     /* with a dot at its end: all keys below it */
    const char *fallback; /* in a new project */
    check_fn *check;
    const char *words; /* the values that it may have */
    bool server;
} keys[] = {
    {"features.images", "true", is_bool},
    {"features.profiles", "true", is_bool},
    {"features.storage.volumes", "true", is_bool},
    {"features.storage.buckets", "false", is_bool},
    {"features.networks", "false", is_bool},
    {"features.networks.zones", "false", is_bool},
    {"backups.compression_algorithm", .server = true},
    {"images.auto_update_cached", .server = true},
    {"images.auto_update_interval", .server = true},
    {"images.compression_algorithm", .server = true},
    {"images.default_architecture", .server = true},
    {"images.remote_cache_expiry", .server = true},
    {"limits.containers", .check = is_count},
    {"limits.cpu", .check = is_count},
    {"limits.disk", .check = is_size},
    {"limits.instances", .check = is_count},
    {"limits.memory", .check = is_size},
    {"limits.networks", .check = is_count},
    {"limits.processes", .check = is_count},
    {"limits.virtual-machines", .check = is_count},
    {"restricted", .check = is_bool},
    {"restricted.backups", .words = ALLOW},
    {"restricted.cluster.groups", .check = is_list},
    {"restricted.cluster.target", .words = ALLOW},
    {"restricted.containers.interception", .words = "allow block full"},
    {"restricted.containers.lowlevel", .words = ALLOW},
    {"restricted.containers.nesting", .words = ALLOW},
    {"restricted.containers.privilege", .words = "allow unprivileged isolated"},
    {"restricted.devices.disk", .words = "allow block managed"},
    {"restricted.devices.disk.paths", .check = are_paths},
    {"restricted.devices.gpu", .words = ALLOW},
    {"restricted.devices.infiniband", .words = ALLOW},
    {"restricted.devices.nic", .words = "allow block managed"},
    {"restricted.devices.nic.routes", .words = ALLOW},
    {"restricted.devices.pci", .words = ALLOW},
    {"restricted.devices.proxy", .words = ALLOW},
    {"restricted.devices.unix-block", .words = ALLOW},
    {"restricted.devices.unix-char", .words = ALLOW},
    {"restricted.devices.unix-hotplug", .words = ALLOW},
    {"restricted.devices.usb", .words = ALLOW},
    {"restricted.idmap.gid", .check = are_ranges},
    {"restricted.idmap.uid", .check = are_ranges},
    {"restricted.networks.access", .check = is_list},
    {"restricted.networks.subnets", .check = are_subnets}, /* these are about what only OVN networks can have */
    {"restricted.networks.uplinks", .check = is_list},
    {"restricted.networks.zones", .check = is_list},
    {"restricted.snapshots", .words = ALLOW},
    {"restricted.virtual-machines.lowlevel", .words = ALLOW},
    {"user."},
};

static const struct key *find(const char *name)
{
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++) {
        size_t len = strlen(keys[i].name);
        bool group = keys[i].name[len - 1] == '.';
        if (group ? str_prefix(name, keys[i].name) && name[len] != '\0' : strcmp(name, keys[i].name) == 0) {
            return &keys[i];
        }
    }
    return NULL;
}

static int is_among(const char *words, const char *value, struct error *err)
{
    const size_t len = strlen(value);
    for (const char *word = words; *word != '\0';) {
        const size_t end = strcspn(word, " ");
        if (end == len && strncmp(word, value, len) == 0) {
            return STATUS_OK;
        }
        word += end + strspn(word + end, " ");
    }
    return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid value \"%.64s\" (not one of [%s])", value, words);
}

static int check(const char *name, const char *value, struct error *err)
{
    const struct key *key = find(name);
    int status = STATUS_OK;
    if (key == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid project configuration key \"%.128s\"", name);
    }
    if (key->words != NULL) {
        status = is_among(key->words, value, err);
    } else if (key->check != NULL) {
        status = key->check(value, err);
    } else if (key->server) {
        status = config_key_check(config_key_find(name), value, err);
    }
    return status == STATUS_OK ? STATUS_OK : error_prefix(err, "Invalid project configuration key \"%s\" value", name);
}

int projects__check_config(const struct settings *config, struct error *err)
{
    for (size_t i = 0; i < config->count; i++) {
        if (check(config->items[i].key, config->items[i].value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

bool projects__feature(const struct settings *config, const char *key, bool is_default)
{
    const char *value = settings_get(config, key);
    const struct key *found = find(key);
    bool on;
    return value != NULL && parse_bool(value, &on) == 0
               ? on
               : is_default || (found != NULL && str_eq(found->fallback, "true"));
}
