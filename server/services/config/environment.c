/* What a server is: the `environment` of GET /1.0. Facts that cannot change while the daemon runs are read once. Thread: any. */
#include "server/agent/network/failover/failover.h"
#include "server/agent/qemu/capability.h"
#include "server/agent/qemu/qemu_runtime.h"
#include "server/agent/runtime/runtime.h"
#include "server/agent/storage/drivers/available.h"
#include "server/core/base/keys.h"
#include "server.h"

#include "server/core/base/identity.h"
#include "server/core/listener/listener.h"
#include "server/core/base/settings.h"
#include "server/core/base/project.h"
#include <arpa/inet.h>
#include <errno.h>
#include <ifaddrs.h>
#include <inttypes.h>
#include <net/if.h>
#include <netinet/in.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/utsname.h>
#include <unistd.h>

enum { OS_RELEASE_MAX = 64 << 10 };

#define SERVER_VERSION "5.0.2" /* whose /1.0 this is: clients decide by it */

static struct {
    struct utsname uname;
    char os_name[128], os_version[64], driver_version[64];
    bool nft;
    struct arena arena; /* the maps' */
    Covey__V1__Environment__KernelFeaturesEntry **kernel_features;
    Covey__V1__Environment__LxcFeaturesEntry **lxc_features;
    size_t kernel_feature_count, lxc_feature_count;
} facts;

/* Value of KEY=value, KEY="value" or KEY='value' in os-release. */
static void os_value(const char *text, const char *key, char *out, size_t size)
{
    size_t key_len = strlen(key);
    out[0] = '\0';
    for (const char *line = text; line != NULL; line = strchr(line, '\n') != NULL ? strchr(line, '\n') + 1 : NULL) {
        if (strncmp(line, key, key_len) == 0 && line[key_len] == '=') {
            const char *value = line + key_len + 1;
            const char *ends = *value == '"' ? "\"\n" : *value == '\'' ? "'\n" : "\n";
            value += *ends != '\n';
            snprintf(out, size, "%.*s", (int)strcspn(value, ends), value);
            return;
        }
    }
}

/* {name: bool}, taken, as a map of texts that lives as long as the process. */
static void *features_map(json_t *features, const ProtobufCMessageDescriptor *entry, size_t *count)
{
    struct settings map = {0};
    const char *name;
    json_t *value;
    json_object_foreach(features, name, value) {
        settings_set(&map, name, json_is_true(value) ? "true" : "false", &facts.arena);
    }
    json_decref(features);
    return settings_to_map(&map, entry, count, &facts.arena);
}

static void ask_runtime(void)
{
    struct error err = ERROR_INIT;
    json_t *features = NULL;
    char *version = runtime_default(the_daemon->host)->version(the_daemon->host, &features, &err);
    if (version == NULL) {
        log_warn("server.driver", "error=\"%s\"", err.text);
        return;
    }
    snprintf(facts.driver_version, sizeof facts.driver_version, "%s", version);
    facts.lxc_features = features_map(features, &covey__v1__environment__lxc_features_entry__descriptor, &facts.lxc_feature_count);
    free(version);
}

static void learn(void)
{
    static const char *const nft[] = {"/usr/sbin/nft", "/sbin/nft", "/usr/bin/nft"};
    struct buf text = {0};
    uname(&facts.uname);
    if (file_read("/etc/os-release", OS_RELEASE_MAX, &text, ERROR_IGNORED) == STATUS_OK && text.data != NULL) {
        os_value(text.data, "NAME", facts.os_name, sizeof facts.os_name);
        os_value(text.data, "VERSION_ID", facts.os_version, sizeof facts.os_version);
    }
    buf_free(&text);
    for (size_t i = 0; i < sizeof nft / sizeof *nft; i++) {
        facts.nft = facts.nft || access(nft[i], X_OK) == 0;
    }
    arena_init(&facts.arena);
    facts.kernel_features = features_map(server__kernel_features(), &covey__v1__environment__kernel_features_entry__descriptor, &facts.kernel_feature_count);
    ask_runtime();
}
static pthread_once_t once = PTHREAD_ONCE_INIT;

/* ---- addresses ---- */

static void add_interfaces(json_t *out, const char *port, bool v4, bool v6)
{
    struct ifaddrs *list = NULL;
    if (getifaddrs(&list) != 0) {
        log_warn("server.addresses", "error=\"%s\"", strerror(errno));
        return;
    }
    for (const struct ifaddrs *i = list; i != NULL; i = i->ifa_next) {
        char text[INET6_ADDRSTRLEN], address[INET6_ADDRSTRLEN + 16];
        if (i->ifa_addr == NULL || (i->ifa_flags & IFF_LOOPBACK) || !(i->ifa_flags & IFF_UP)) {
            continue;
        }
        if (i->ifa_addr->sa_family == AF_INET && v4) {
            const struct in_addr *in = &((const struct sockaddr_in *)i->ifa_addr)->sin_addr;
            bool link_local = (ntohl(in->s_addr) >> 16) == 0xa9fe;
            if (!link_local && inet_ntop(AF_INET, in, text, sizeof text) != NULL && !host_is_failover_address(text)) {
                snprintf(address, sizeof address, "%s:%s", text, port);
                json_array_append_new(out, json_string(address));
            }
        } else if (i->ifa_addr->sa_family == AF_INET6 && v6) {
            const struct in6_addr *in = &((const struct sockaddr_in6 *)i->ifa_addr)->sin6_addr;
            if (!IN6_IS_ADDR_LINKLOCAL(in) && inet_ntop(AF_INET6, in, text, sizeof text) != NULL && !host_is_failover_address(text)) {
                snprintf(address, sizeof address, "[%s]:%s", text, port);
                json_array_append_new(out, json_string(address));
            }
        }
    }
    freeifaddrs(list);
}

json_t *server_addresses(void)
{
    char core[300], cluster[300];
    json_t *out = json_array();
    listener_get(core, sizeof core, cluster, sizeof cluster);
    if (core[0] == '\0') {
        return out;
    }
    if (!address_wildcard(core)) {
        json_array_append_new(out, json_string(core));
        return out;
    }
    const char *port = strrchr(core, ':');
    covey_assert(port != NULL);
    add_interfaces(out, port + 1, true, !str_prefix(core, "0.0.0.0:"));
    if (json_array_size(out) == 0) { /* 0.0.0.0 accepts IPv6 too */
        add_interfaces(out, port + 1, false, true);
    }
    return out;
}

/* ---- the message ---- */

static void fill_storage(struct arena *arena, Covey__V1__Environment *out)
{
    struct host_storage_driver drivers[HOST_STORAGE_DRIVERS_MAX];
    size_t count = host_storage_drivers(drivers);
    struct buf used = {0}, versions = {0};
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_storage_drivers_in_use; i++) {
        const char *driver = view->message->storage_drivers_in_use[i];
        buf_printf(&used, "%s%s", i > 0 ? " | " : "", driver);
        const char *version = "";
        for (size_t k = 0; k < count; k++) {
            version = strcmp(driver, drivers[k].name) == 0 ? drivers[k].version : version;
        }
        buf_printf(&versions, "%s%s", i > 0 ? " | " : "", version);
    }
    view_unref(view);
    out->storage = arena_strdup(arena, used.data != NULL ? used.data : "");
    out->storage_version = arena_strdup(arena, versions.data != NULL ? versions.data : "");
    buf_free(&used);
    buf_free(&versions);
    out->storage_supported_drivers = arena_alloc(arena, count * sizeof *out->storage_supported_drivers);
    for (size_t k = 0; k < count; k++) {
        Covey__V1__StorageDriver *driver = arena_alloc(arena, sizeof *driver);
        covey__v1__storage_driver__init(driver);
        driver->name = arena_strdup(arena, drivers[k].name);
        driver->version = arena_strdup(arena, drivers[k].version);
        driver->remote = drivers[k].remote;
        out->storage_supported_drivers[out->n_storage_supported_drivers++] = driver;
    }
}

/* Lists QEMU only while this host can run virtual machines. */
static void fill_drivers(struct arena *arena, Covey__V1__Environment *out)
{
    struct machine_support support;
    json_t *features = NULL;
    qemu_find_support(&support);
    char *qemu = str_empty(support.problem) ? runtime_qemu.version(the_daemon->host, &features, ERROR_IGNORED) : NULL;
    out->driver = (char *)(qemu != NULL ? "lxc | qemu" : "lxc");
    out->driver_version = qemu != NULL ? arena_printf(arena, "%s | %s", facts.driver_version, qemu) : facts.driver_version;
    json_decref(features);
    free(qemu);
}

/* How a LXD client understands the flow of events (spec/placement.md 11); ours is the same in all modes: every event comes once to everybody. */
static const char *event_mode(void)
{
    enum { HUBS_MIN = 2 };
    unsigned hubs = 0;
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_members; i++) {
        hubs += view->message->members[i]->event_hub;
    }
    const Covey__Internal__V1__ViewMember *self = view_member_by_id(view, daemon_id(the_daemon));
    bool hub = self != NULL && self->event_hub;
    view_unref(view);
    return hubs < HUBS_MIN ? "full-mesh" : hub ? "hub-server" : "hub-client";
}

Covey__V1__Environment *server__environment(struct arena *arena, const char *project)
{
    char fingerprint[FINGERPRINT_SIZE], name[256];
    pthread_once(&once, learn);
    Covey__V1__Environment *out = arena_alloc(arena, sizeof *out);
    covey__v1__environment__init(out);
    json_t *addresses = server_addresses();
    out->addresses = arena_alloc(arena, (json_array_size(addresses) + 1) * sizeof *out->addresses);
    for (size_t i = 0; i < json_array_size(addresses); i++) {
        out->addresses[out->n_addresses++] = arena_strdup(arena, json_string_value(json_array_get(addresses, i)));
    }
    json_decref(addresses);
    bool x86_64 = strcmp(facts.uname.machine, "x86_64") == 0;
    out->architectures = arena_alloc(arena, 2 * sizeof *out->architectures);
    out->architectures[out->n_architectures++] = facts.uname.machine;
    if (x86_64) {
        out->architectures[out->n_architectures++] = (char *)"i686";
    }
    char *pem = identity_presented(fingerprint);
    out->certificate = arena_strdup(arena, pem);
    out->certificate_fingerprint = arena_strdup(arena, fingerprint);
    free(pem);
    fill_drivers(arena, out);
    out->firewall = (char *)(facts.nft ? "nftables" : "none");
    out->kernel = facts.uname.sysname;
    out->kernel_architecture = facts.uname.machine;
    out->kernel_version = facts.uname.release;
    out->kernel_features = facts.kernel_features;
    out->n_kernel_features = facts.kernel_feature_count;
    out->lxc_features = facts.lxc_features;
    out->n_lxc_features = facts.lxc_feature_count;
    out->os_name = facts.os_name;
    out->os_version = facts.os_version;
    out->project = arena_strdup(arena, project_or_default(project));
    out->server = (char *)"lxd";
    out->server_clustered = daemon_clustered(the_daemon);
    out->server_event_mode = (char *)event_mode();
    daemon_name(the_daemon, name, sizeof name);
    out->server_name = arena_strdup(arena, name);
    out->server_pid = getpid();
    out->server_version = (char *)SERVER_VERSION;
    fill_storage(arena, out);
    return out;
}
