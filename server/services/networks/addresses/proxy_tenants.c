/* See proxy_tenants.h. */
#include "proxy_tenants.h"

#include "instance_ports.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "proxy_ports.h"
#include "server/cluster/members.h"
#include "server/core/base/restrictions.h"
#include "server/services/networks/networks.h"

enum { CODE_RUNNING = 103, CODE_FROZEN = 110 };

/* Which proxies of other projects count. */
enum scope {
    SCOPE_CLUSTER, /* those on the same address anywhere, because instances move; wildcards on the member */
    SCOPE_MEMBER,
    SCOPE_RUNNING, /* those that run on the member, on the same address */
};

struct search {
    struct arena *arena;
    struct proxy_owner owner;
    enum scope scope;
    bool is_restricted; /* the owner's project */
    struct host_proxy *proxies;
    size_t count;
};

/* A device of the owner. */
struct claim {
    struct proxy_address listen;
    bool translates;
    const struct proxy_address *stored; /* the ports that the device had in the same way, or NULL */
};

/* A NAT proxy on a loopback address is a process. */
static bool translates(bool nat, const struct proxy_address *listen)
{
    return nat && !proxy_address_loopback(listen);
}

static bool read_claim(const struct device_settings *device, struct claim *out)
{
    if (device == NULL || !str_eq(settings_get(&device->options, "type"), "proxy")) {
        return false;
    }
    const char *bind = settings_get(&device->options, "bind");
    const char *listen = settings_get(&device->options, "listen");
    const char *value = settings_get(&device->options, "nat");
    bool nat = false;
    *out = (struct claim){0};
    if (listen == NULL || (bind != NULL && !str_eq(bind, "host")) ||
        proxy_address_parse(listen, &out->listen, ERROR_IGNORED) != STATUS_OK) {
        return false;
    }
    out->translates = translates(value != NULL && parse_bool(value, &nat) == 0 && nat, &out->listen);
    return out->listen.protocol != PROXY_UNIX;
}

static bool has_claim(const struct device_set *devices)
{
    struct claim claim;
    for (size_t i = 0; i < devices->count; i++) {
        if (read_claim(&devices->items[i], &claim)) {
            return true;
        }
    }
    return false;
}

static int find_restricted(struct sql *sql, int64_t project, struct arena *arena, bool *out, struct error *err)
{
    struct restrictions rules;
    if (restrictions_load(sql, project, &rules, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = rules.on;
    return STATUS_OK;
}

/* Reads no device in a cluster whose restricted projects cannot have proxies. */
static int read_proxies(struct sql *sql, struct search *search, struct error *err)
{
    int64_t allowed = 0;
    if (sql_get_int(sql, &allowed, err,
                    "SELECT count(*) FROM projects_config WHERE key = 'restricted.devices.proxy' AND value = 'allow'",
                    "") != STATUS_OK) {
        return (int)err->code;
    }
    return allowed == 0 ? STATUS_OK : host_proxies_read(sql, search->arena, &search->proxies, &search->count, err);
}

static int begin_search(struct sql *sql, struct search *search, struct error *err)
{
    if (find_restricted(sql, search->owner.project, search->arena, &search->is_restricted, err) != STATUS_OK) {
        return (int)err->code;
    }
    return read_proxies(sql, search, err);
}

/* ---- the proxies of other projects ---- */

static bool is_running(const struct host_proxy *proxy)
{
    const int64_t code = instance_status(the_daemon, proxy->member, proxy->project, proxy->instance, NULL);
    return code == CODE_RUNNING || code == CODE_FROZEN;
}

static bool may_overlap(const struct search *search, const struct claim *own, const struct host_proxy *other)
{
    const bool is_neighbor = other->member == search->owner.member;
    if (other->project_id == search->owner.project || other->instance_id == search->owner.instance ||
        !(own->translates || translates(other->nat, &other->listen))) {
        return false;
    }
    if (proxy_address_any(&own->listen) || proxy_address_any(&other->listen)) {
        return is_neighbor && search->scope != SCOPE_RUNNING;
    }
    return str_eq(own->listen.host, other->listen.host) && (is_neighbor || search->scope == SCOPE_CLUSTER);
}

/* Of a wildcard and NAT, only the latter can take anything away. */
static bool involves_tenant(const struct search *search, const struct claim *own, const struct host_proxy *other,
                            bool is_other_restricted)
{
    return (search->is_restricted && !proxy_address_any(&own->listen)) ||
           (is_other_restricted && !proxy_address_any(&other->listen));
}

/* The devices of the owner that listen on the host. */
struct claims {
    struct named_claim {
        const char *device;
        struct claim claim;
        struct proxy_address had;
        struct proxy_ports ports; /* without the stored ones */
    } * items;
    size_t count;
};

/* `stored` is NULL if all ports count. */
static struct claims read_claims(const struct device_set *devices, const struct device_set *stored, struct arena *arena)
{
    struct claims claims = {0};
    if (!has_claim(devices)) {
        return claims;
    }
    claims.items = arena_alloc(arena, devices->count * sizeof *claims.items);
    for (size_t i = 0; i < devices->count; i++) {
        struct named_claim *own = &claims.items[claims.count];
        struct claim had;
        if (!read_claim(&devices->items[i], &own->claim)) {
            continue;
        }
        own->device = devices->items[i].name;
        if (stored != NULL && read_claim(devices_find(stored, own->device), &had) &&
            had.translates == own->claim.translates && str_eq(had.listen.host, own->claim.listen.host)) {
            own->had = had.listen;
            own->claim.stored = &own->had;
        }
        proxy_ports_collect(&own->ports, &own->claim.listen, own->claim.stored);
        claims.count++;
    }
    return claims;
}

struct conflict {
    const char *device; /* NULL if there is none */
    struct error refusal;
};

/* Reads the other proxy's ports and project once for all claims, because every write of the cluster may be waiting. */
static int compare_proxy(struct sql *sql, const struct search *search, const struct claims *claims,
                         const struct host_proxy *other, struct conflict *conflict, struct error *err)
{
    struct proxy_ports ports;
    bool has_ports = false, has_project = false, is_restricted = false;
    for (size_t i = 0; i < claims->count && conflict->device == NULL; i++) {
        const struct named_claim *own = &claims->items[i];
        if (!may_overlap(search, &own->claim, other)) {
            continue;
        }
        if (!has_ports) {
            proxy_ports_collect(&ports, &other->listen, NULL);
            has_ports = true;
        }
        const int64_t port = proxy_ports_find_shared(&own->ports, &ports);
        if (port < 0) {
            continue;
        }
        if (!has_project && find_restricted(sql, other->project_id, search->arena, &is_restricted, err) != STATUS_OK) {
            return (int)err->code;
        }
        has_project = true;
        if (involves_tenant(search, &own->claim, other, is_restricted) &&
            (search->scope != SCOPE_RUNNING || is_running(other))) {
            conflict->device = own->device;
            proxy_ports_refuse(&own->claim.listen, port, "proxy device of another project", &conflict->refusal);
        }
    }
    return STATUS_OK;
}

static int find_conflict(struct sql *sql, const struct search *search, const struct claims *claims,
                         struct conflict *conflict, struct error *err)
{
    *conflict = (struct conflict){.refusal = ERROR_INIT};
    for (size_t i = 0; i < search->count && conflict->device == NULL; i++) {
        if (compare_proxy(sql, search, claims, &search->proxies[i], conflict, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int find_any_conflict(struct sql *sql, const struct search *search, const struct device_set *devices,
                             struct error *refusal, struct error *err)
{
    const struct claims claims = read_claims(devices, NULL, search->arena);
    struct conflict conflict;
    if (find_conflict(sql, search, &claims, &conflict, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (conflict.device != NULL) {
        *refusal = conflict.refusal;
        error_prefix(refusal, "Device \"%s\"", conflict.device);
    }
    return STATUS_OK;
}

int proxy_tenants_find_neighbor(struct sql *sql, struct proxy_owner owner, const struct device_set *devices,
                                struct error *conflict, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct search search = {.arena = &arena, .owner = owner, .scope = SCOPE_MEMBER};
    *conflict = (struct error)ERROR_INIT;
    if (has_claim(devices) && begin_search(sql, &search, err) != STATUS_OK) {
        return (int)err->code;
    }
    return find_any_conflict(sql, &search, devices, conflict, err);
}

struct start {
    struct proxy_owner owner;
    bool has_run;
    const struct device_set *devices;
};

static int read_start(struct sql *sql, void *ud, struct error *err)
{
    const struct start *start = ud;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct search search = {.arena = &arena, .owner = start->owner, .scope = SCOPE_RUNNING};
    struct error conflict = ERROR_INIT;
    if (begin_search(sql, &search, err) != STATUS_OK ||
        ((search.is_restricted || !start->has_run) &&
         find_any_conflict(sql, &search, start->devices, &conflict, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (conflict.code == STATUS_OK) {
        return STATUS_OK;
    }
    *err = conflict;
    return error_hint(err, "change the device's listen address, or remove the device");
}

int proxy_tenants_check_start(struct proxy_owner owner, bool has_run, const struct device_set *devices,
                              struct error *err)
{
    struct start start = {owner, has_run, devices};
    return has_claim(devices) ? daemon_read(the_daemon, DB_LINEARIZABLE, read_start, &start, NULL, err) : STATUS_OK;
}

/* ---- managed networks ---- */

static int refuse_ports(const struct claim *claim, const struct proxy_address *ports, const char *user,
                        struct error *err)
{
    struct proxy_ports own, taken;
    proxy_ports_collect(&own, &claim->listen, claim->stored);
    proxy_ports_collect(&taken, ports, NULL);
    const int64_t port = proxy_ports_find_shared(&own, &taken);
    return port < 0 ? STATUS_OK : proxy_ports_refuse(&claim->listen, port, user, err);
}

static int check_services(const struct claim *claim, struct error *err)
{
    static const struct proxy_address dhcp_ports = {.protocol = PROXY_UDP, .ports = "67,547"};
    const struct proxy_address dns_port = {.protocol = claim->listen.protocol, .ports = "53"};
    if (refuse_ports(claim, &dns_port, "managed network for DNS", err) != STATUS_OK) {
        return (int)err->code;
    }
    return refuse_ports(claim, &dhcp_ports, "managed network for DHCP", err);
}

/* `gateway` is a bridge's address with its prefix length. The other addresses are those of instances, or of the members
 * of an overlay. */
static int check_in_subnet(const struct claim *claim, const struct subnet *gateway, struct error *err)
{
    struct subnet address;
    char text[SUBNET_TEXT_MAX];
    if (address_parse(claim->listen.host, &address) != 0 || !subnet_contains(gateway, &address)) {
        return STATUS_OK;
    }
    subnet_text(gateway, false, text);
    return claim->translates && !str_eq(text, claim->listen.host)
               ? refuse_ports(claim, &claim->listen, "managed network for its instances", err)
               : check_services(claim, err);
}

/* Clients also reach these services at a bridge's link-local address. */
static int check_networks(struct sql *sql, const struct claim *claim, struct error *err)
{
    if (claim->translates && str_prefix(claim->listen.host, "fe80:") && check_services(claim, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *rows = sql_query(sql,
                                      "SELECT value FROM networks JOIN networks_config ON network_id = networks.id"
                                      " WHERE type = ?1 AND key IN ('ipv4.address', 'ipv6.address')",
                                      "i", (int64_t)NETWORK_BRIDGE);
    while (sql_next(rows)) {
        struct subnet gateway;
        if (subnet_parse(sql_text(rows, 0), &gateway) == 0 && check_in_subnet(claim, &gateway, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

int proxy_tenants_check_subnet(struct sql *sql, const struct subnet *before, const struct subnet *after,
                               struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct search search = {.arena = &arena};
    if (read_proxies(sql, &search, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < search.count; i++) {
        const struct host_proxy *proxy = &search.proxies[i];
        const struct claim claim = {.listen = proxy->listen, .translates = translates(proxy->nat, &proxy->listen)};
        bool is_restricted = false;
        if (check_in_subnet(&claim, after, ERROR_IGNORED) == STATUS_OK ||
            (before != NULL && check_in_subnet(&claim, before, ERROR_IGNORED) != STATUS_OK)) {
            continue;
        }
        if (find_restricted(sql, proxy->project_id, &arena, &is_restricted, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (is_restricted) {
            error_set(err, STATUS_INVALID_ARGUMENT, "Address %s is used by a proxy device of a restricted project",
                      proxy->listen.host);
            return error_hint_shell(err, "\"covey list --all-projects\" shows the ports of all instances");
        }
    }
    return STATUS_OK;
}

/* ---- changes ---- */

static int blame_device(const char *name, struct error *err)
{
    error_prefix(err, "Invalid devices: Device validation failed for \"%s\"", name);
    return error_field(err, "devices.%s", name);
}

int proxy_tenants_check_devices(struct sql *sql, struct proxy_owner owner, const struct device_set *before,
                                const struct device_set *after, struct error *err)
{
    static const struct device_set no_devices;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const struct device_set *stored = before != NULL ? before : &no_devices;
    const struct device_set changed = devices_changed(stored, after, &arena);
    struct search search = {.arena = &arena, .owner = owner, .scope = SCOPE_CLUSTER};
    if (has_claim(&changed) && begin_search(sql, &search, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct claims claims = read_claims(&changed, stored, &arena);
    for (size_t i = 0; search.is_restricted && i < claims.count; i++) {
        if (check_networks(sql, &claims.items[i].claim, err) != STATUS_OK) {
            return blame_device(claims.items[i].device, err);
        }
    }
    struct conflict conflict;
    if (find_conflict(sql, &search, &claims, &conflict, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (conflict.device == NULL) {
        return STATUS_OK;
    }
    *err = conflict.refusal;
    error_hint(err, "choose another port, or another specific address");
    return blame_device(conflict.device, err);
}
