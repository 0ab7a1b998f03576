/* See nics.h. Runs on the leader. */
#include "nics.h"
#include "server/cluster/members.h"
#include "server/model/network_rules.h"
#include "server/services/instances/rules.h"
#include "server/services/networks/addresses/devices.h"
#include "server/services/networks/addresses/proxy_tenants.h"
#include "smbios_uuid.h"

#include <stdcountof.h>
#include <string.h>

/* One address of one NIC. */
struct claim {
    const struct device_settings *nic;
    const char *device, *network, *vlan;
    const char *key, *value; /* key: hwaddr, ipv4.address or ipv6.address */
    bool cluster_wide;
};

struct claims {
    struct claim *items;
    size_t count;
};

struct search {
    struct sql *sql;
    const struct instance *who;
    struct arena *arena;
    /* Whether the same address of `other` is a conflict; NULL: it always is. */
    bool (*counts)(const struct instance *who, const struct claim *claim, const struct instance *other,
                   const struct claim *theirs);
    bool yields_to_reservations; /* the instance has not used its addresses yet */
};

static bool is_mac(const struct claim *claim)
{
    return str_eq(claim->key, "hwaddr");
}

/* An application's address may have a prefix length. */
static const char *without_length(const char *address, struct arena *arena)
{
    return arena_strndup(arena, address, strcspn(address, "/"));
}

static void add_claims(struct claims *out, const struct device_settings *device, const struct settings *config,
                       bool own, struct arena *arena)
{
    static const char *const keys[] = {"hwaddr", "ipv4.address", "ipv6.address"};
    const struct settings *options = &device->options;
    for (size_t i = 0; i < countof(keys); i++) {
        struct claim claim = {.nic = device,
                              .device = device->name,
                              .network = networks_of_device(device),
                              .vlan = settings_get(options, "vlan"),
                              .key = keys[i],
                              .value = settings_get(options, keys[i])};
        if (is_mac(&claim) && claim.value == NULL) {
            claim.value = settings_get(config, arena_printf(arena, "volatile.%s.hwaddr", device->name));
        }
        if (claim.network == NULL || claim.value == NULL || str_eq(claim.value, "none")) {
            continue;
        }
        claim.value = without_length(claim.value, arena);
        claim.cluster_wide = is_mac(&claim) || (own && settings_get(options, "network") != NULL);
        out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
        out->items[out->count++] = claim;
    }
}

static struct claims list_claims(const struct instance *instance, const struct device_set *devices,
                                 const struct settings *config, struct arena *arena)
{
    struct claims claims = {0};
    for (size_t i = 0; i < devices->count; i++) {
        const struct device_settings *device = &devices->items[i];
        add_claims(&claims, device, config, devices_find(&instance->own.devices, device->name) != NULL, arena);
    }
    return claims;
}

static struct claims present_claims(const struct instance *instance, struct arena *arena)
{
    return list_claims(instance, &instance->expanded.devices, &instance->expanded.config, arena);
}

/* IPv6 addresses have many spellings. */
static bool same_value(const struct claim *claim, const char *value)
{
    struct subnet ours;
    struct subnet theirs;
    if (!is_mac(claim) && address_parse(claim->value, &ours) == 0 && address_parse(value, &theirs) == 0) {
        return subnet_contains(&ours, &theirs);
    }
    return strcasecmp(claim->value, value) == 0;
}

static bool same_address(const struct claim *a, const struct claim *b)
{
    return str_eq(a->key, b->key) && str_eq(a->network, b->network) && same_value(a, b->value);
}

static int refuse(const struct claim *claim, struct error *err)
{
    return error_invalid(err, "devices",
                         "Invalid devices: Device validation failed for \"%s\": %s address \"%s\" already defined on "
                         "another NIC",
                         claim->device, is_mac(claim) ? "MAC" : "IP", claim->value);
}

/* Instances that may have the address, through their own devices, their profiles or a volatile key. */
static int find_candidates(const struct search *search, const struct claim *claim, int64_t **ids, size_t *count,
                           struct error *err)
{
    /* A range, so that the indexes apply: one value with any prefix length, or all values for IPv6 addresses, which
     * have many spellings. */
    const bool any = str_eq(claim->key, "ipv6.address");
    struct sql_stmt *rows = sql_query(
        search->sql,
        "SELECT d.instance_id, c.value FROM instances_devices_config AS c"
        " CROSS JOIN instances_devices AS d ON d.id = c.instance_device_id"
        " WHERE c.key = ?1 AND c.value COLLATE NOCASE BETWEEN ?2 AND ?3"
        " UNION SELECT p.instance_id, c.value FROM profiles_devices_config AS c"
        " CROSS JOIN profiles_devices AS d ON d.id = c.profile_device_id"
        " JOIN instances_profiles AS p ON p.profile_id = d.profile_id"
        " WHERE c.key = ?1 AND c.value COLLATE NOCASE BETWEEN ?2 AND ?3"
        " UNION SELECT instance_id, value FROM instances_config"
        " WHERE ?1 = 'hwaddr' AND value = ?2 COLLATE NOCASE AND key LIKE 'volatile.%.hwaddr'",
        "sss", claim->key, any ? "" : claim->value, any ? "~" : arena_printf(search->arena, "%s/~", claim->value));
    while (sql_next(rows)) {
        if (sql_int(rows, 0) != search->who->id &&
            same_value(claim, without_length(sql_text(rows, 1), search->arena))) {
            *ids = arena_grow(search->arena, *ids, *count, sizeof **ids);
            (*ids)[(*count)++] = sql_int(rows, 0);
        }
    }
    return sql_done(rows, err);
}

/* Projects can have different networks of the same name. If that cannot be determined, they count as the same. */
static bool same_network(const struct search *search, const struct claim *claim, const struct instance *other,
                         const struct claim *theirs)
{
    int64_t our_id = 0;
    int64_t their_id = 0;
    return networks_find_for_nic(search->sql, search->who->project_id, claim->nic, &our_id, ERROR_IGNORED) !=
               STATUS_OK ||
           networks_find_for_nic(search->sql, other->project_id, theirs->nic, &their_id, ERROR_IGNORED) != STATUS_OK ||
           our_id == their_id;
}

static bool conflicts(const struct search *search, const struct claim *claim, const struct instance *other)
{
    const struct instance *who = search->who;
    const bool same_project = other->project_id == who->project_id;
    if (same_project && str_eq(other->name, who->name)) {
        return false; /* the instance itself, while its creation has no ID yet */
    }
    const struct claims claims = present_claims(other, search->arena);
    for (size_t i = 0; i < claims.count; i++) {
        const struct claim *theirs = &claims.items[i];
        const bool in_reach = other->member == who->member || (claim->cluster_wide && theirs->cluster_wide);
        /* A VLAN does not separate projects: naming the bridge's default VLAN would get around the rule. */
        const bool separated = same_project && !str_eq(claim->vlan, theirs->vlan);
        if (in_reach && !separated && same_address(claim, theirs) && same_network(search, claim, other, theirs) &&
            (search->counts == NULL || search->counts(who, claim, other, theirs))) {
            return true;
        }
    }
    return false;
}

static int describe_claim(struct sql *sql, int64_t project, const struct claim *claim, struct arena *arena,
                          struct nic_address *out, struct error *err)
{
    struct subnet address;
    *out = (struct nic_address){.text = claim->value,
                                .scope = claim->cluster_wide ? ADDRESS_IN_CLUSTER : ADDRESS_ON_MEMBER};
    if (!is_mac(claim) && address_parse(claim->value, &address) == 0) {
        char *canonical = arena_alloc(arena, SUBNET_TEXT_MAX);
        subnet_text(&address, false, canonical);
        out->text = canonical;
    }
    if (networks_find_for_nic(sql, project, claim->nic, &out->network, err) != STATUS_OK) {
        return (int)err->code;
    }
    out->parent = out->network == 0 ? claim->network : "";
    return STATUS_OK;
}

int instance_list_nic_addresses(struct sql *sql, const struct instance *instance, const struct device_settings *nic,
                                struct arena *arena, struct nic_addresses *list, struct error *err)
{
    struct claims claims = {0};
    add_claims(&claims, nic, &instance->expanded.config, devices_find(&instance->own.devices, nic->name) != NULL,
               arena);
    for (size_t i = 0; i < claims.count; i++) {
        list->items = arena_grow(arena, list->items, list->count, sizeof *list->items);
        if (describe_claim(sql, instance->project_id, &claims.items[i], arena, &list->items[list->count++], err) !=
            STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* See apply/reservations.h. */
static int check_not_reserved(const struct search *search, const struct claim *claim, struct error *err)
{
    const struct instance *who = search->who;
    const enum address_scope reaching = claim->cluster_wide ? ADDRESS_IN_CLUSTER : ADDRESS_IN_NETWORK;
    struct nic_address address;
    int64_t holders = 0;
    if (describe_claim(search->sql, who->project_id, claim, search->arena, &address, err) != STATUS_OK ||
        sql_get_int(search->sql, &holders, err,
                    "SELECT count(*) FROM instances_reserved_addresses r CROSS JOIN instances i ON i.id = r.instance_id"
                    " WHERE r.address = ?1 AND r.network_id = ?2 AND r.parent = ?3 AND i.id <> ?4"
                    " AND (i.node_id = ?5 OR r.scope >= ?6)",
                    "sisiii", address.text, address.network, address.parent, who->id, (int64_t)who->member,
                    (int64_t)reaching) != STATUS_OK) {
        return (int)err->code;
    }
    if (holders == 0) {
        return STATUS_OK;
    }
    return error_invalid(err, "devices",
                         "Invalid devices: Device validation failed for \"%s\": %s address \"%s\" is reserved for "
                         "another instance until the member of that instance has applied a change, or is removed",
                         claim->device, is_mac(claim) ? "MAC" : "IP", claim->value);
}

static int check_claim(const struct search *search, const struct claim *claim, struct error *err)
{
    int64_t *ids = NULL;
    size_t count = 0;
    if (find_candidates(search, claim, &ids, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        struct instance *other = NULL;
        if (instance_load_id(search->sql, ids[i], search->arena, &other, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (conflicts(search, claim, other)) {
            return refuse(claim, err);
        }
    }
    return search->yields_to_reservations ? check_not_reserved(search, claim, err) : STATUS_OK;
}

static int check_claims(const struct search *search, const struct claims *claims, struct error *err)
{
    for (size_t i = 0; i < claims->count; i++) {
        if (check_claim(search, &claims->items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- when addresses are set ---- */

static int load_stored_macs(struct sql *sql, int64_t instance, struct settings *out, struct arena *arena,
                            struct error *err)
{
    struct sql_stmt *rows = sql_query(
        sql, "SELECT key, value FROM instances_config WHERE instance_id = ?1 AND key LIKE 'volatile.%.hwaddr'", "i",
        instance);
    while (sql_next(rows)) {
        settings_set(out, sql_text(rows, 0), sql_text(rows, 1), arena);
    }
    return sql_done(rows, err);
}

/* Whether the list has this address on the same NIC (`same_device`), or on another one. */
static bool has_claim(const struct claims *claims, const struct claim *claim, bool same_device)
{
    for (size_t i = 0; i < claims->count; i++) {
        const struct claim *one = &claims->items[i];
        if (str_eq(one->device, claim->device) == same_device && str_eq(one->vlan, claim->vlan) &&
            same_address(one, claim)) {
            return true;
        }
    }
    return false;
}

int instance_check_new_addresses(struct sql *sql, const struct instance *who, const struct device_set *before,
                                 const struct device_set *devices, struct arena *arena, struct error *err)
{
    const struct search search = {.sql = sql, .who = who, .arena = arena, .yields_to_reservations = true};
    const struct claims claims = list_claims(who, devices, &who->expanded.config, arena);
    struct claims stored = {0};
    if (before != NULL && claims.count > 0) {
        struct settings macs = {0};
        if (load_stored_macs(sql, who->id, &macs, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        stored = list_claims(who, before, &macs, arena);
    }
    for (size_t i = 0; i < claims.count; i++) {
        const struct claim *claim = &claims.items[i];
        if (has_claim(&stored, claim, true)) {
            continue;
        }
        if (has_claim(&claims, claim, false)) {
            return refuse(claim, err);
        }
        if (check_claim(&search, claim, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int instances_check_shared_addresses(const struct instance *before, const struct instance *after, size_t count,
                                     struct arena *arena, struct error *err)
{
    struct settings seen = {0};
    for (size_t i = 0; i < count; i++) {
        const struct claims had = present_claims(&before[i], arena);
        const struct claims has = present_claims(&after[i], arena);
        for (size_t k = 0; k < has.count; k++) {
            const struct claim *claim = &has.items[k];
            if (has_claim(&had, claim, true)) {
                continue;
            }
            const char *key = arena_printf(arena, "%s %s %s %llu", claim->network, claim->vlan ? claim->vlan : "",
                                           claim->value, claim->cluster_wide ? 0ULL : after[i].member);
            if (settings_get(&seen, key) != NULL) {
                return refuse(claim, err);
            }
            settings_set(&seen, key, "seen", arena);
        }
    }
    return STATUS_OK;
}

bool instance_mac_taken(struct sql *sql, const char *address)
{
    int64_t count = 1;
    const int status = sql_get_int(sql, &count, ERROR_IGNORED,
                                   "SELECT count(*) FROM instances_config WHERE value = ?1 COLLATE NOCASE"
                                   " AND key LIKE 'volatile.%.hwaddr'",
                                   "s", address);
    return status != STATUS_OK || count > 0;
}

int instance_keep_own_macs(struct sql *sql, int64_t instance, const struct settings *old, struct settings *next,
                           struct arena *arena, struct error *err)
{
    for (size_t i = next->count; i > 0; i--) { /* backwards, because keys are removed */
        const struct setting one = next->items[i - 1];
        int64_t others = 0;
        if (!config_is_mac_key(one.key) || str_eq(settings_get(old, one.key), one.value)) {
            continue;
        }
        if (sql_get_int(sql, &others, err,
                        "SELECT count(*) FROM instances_config WHERE value = ?1 COLLATE NOCASE"
                        " AND key LIKE 'volatile.%.hwaddr' AND instance_id <> ?2",
                        "si", one.value, instance) != STATUS_OK) {
            return (int)err->code;
        }
        if (others > 0) {
            settings_set(next, one.key, settings_get(old, one.key), arena);
        }
    }
    return smbios_uuid_keep_own(sql, instance, old, next, arena, err);
}

/* ---- when an instance moves ---- */

static bool counts_on_member(const struct instance *who, const struct claim *claim, const struct instance *other,
                             const struct claim *theirs)
{
    return other->member == who->member;
}

int instance_check_member_addresses(struct sql *sql, const struct instance *who, struct arena *arena, struct error *err)
{
    const struct search search = {.sql = sql, .who = who, .arena = arena, .counts = counts_on_member};
    const struct claims claims = present_claims(who, arena);
    return check_claims(&search, &claims, err);
}

/* ---- when an instance starts ---- */

/* Earlier versions stored all kinds of duplicates except IP addresses that are unique in the cluster, and those
 * instances must keep starting. An instance that has never run yields to older ones and to those that have run for
 * such an address or to another project, and otherwise only to a running one. One that has run before yields only to a
 * running one, and only for such an address. */
static bool counts_at_start(const struct instance *who, const struct claim *claim, const struct instance *other,
                            const struct claim *theirs)
{
    const bool unique = !is_mac(claim) && claim->cluster_wide && theirs->cluster_wide;
    const bool never_ran = who->used_ns <= 0;
    int64_t pid = 0;
    if (never_ran && (unique || other->project_id != who->project_id)) {
        return other->id < who->id || other->used_ns > 0;
    }
    return (unique || never_ran) &&
           code_alive(instance_status(the_daemon, other->member, other->project, other->name, &pid));
}

struct start_check {
    struct search search;
    struct claims claims;
};

static int read_start_conflicts(struct sql *sql, void *ud, struct error *err)
{
    struct start_check *check = ud;
    check->search.sql = sql;
    return check_claims(&check->search, &check->claims, err);
}

int instance_check_start_ports(const struct instance *instance, struct error *err)
{
    const struct proxy_owner owner = {instance->project_id, instance->id, instance->member};
    return proxy_tenants_check_start(owner, instance->used_ns > 0, &instance->expanded.devices, err);
}

int instance_check_start_addresses(const struct instance *instance, struct error *err)
{
    if (instance_check_start_ports(instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct arena arena;
    arena_init(&arena);
    struct start_check check = {.search = {.who = instance,
                                           .arena = &arena,
                                           .counts = counts_at_start,
                                           .yields_to_reservations = instance->used_ns <= 0}};
    const struct claims all = present_claims(instance, &arena);
    check.claims.items = all.items;
    for (size_t i = 0; i < all.count; i++) {
        if (instance->used_ns <= 0 || (!is_mac(&all.items[i]) && all.items[i].cluster_wide)) {
            check.claims.items[check.claims.count++] = all.items[i];
        }
    }
    int status = STATUS_OK;
    if (check.claims.count > 0) {
        status = daemon_read(the_daemon, DB_LINEARIZABLE, read_start_conflicts, &check, NULL, err);
    }
    arena_clear(&arena);
    return status;
}
