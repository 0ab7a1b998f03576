/* Derives from an instance what MAAS should know of it, and implements the NIC hooks of server/services/instances. */
#include "maas.h"

#include "interfaces.h"
#include "server/cluster/members.h"
#include "server/core/base/quota.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/instances/apply/reservations.h"
#include "server/services/networks/addresses/devices.h"
#include "server/services/networks/networks.h"
#include "sync.h"

enum {
    MACHINE_WAIT_MS = 10000, /* for the report of a member that has just joined or just learned of MAAS */
    MACHINE_POLL_MS = 100,
};

/* ---- from devices to NICs ---- */

static int inherit_subnets(struct sql *sql, int64_t project, const struct device_settings *device, struct maas_nic *nic,
                           struct arena *arena, struct error *err)
{
    struct stored_network network;
    if (networks_load_for_nic(sql, project, device, &network, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; network.driver != NULL && i < MAAS_FAMILIES; i++) {
        const char *subnet = settings_get(&network.config, maas_subnet_keys[i]);
        int64_t inactive = 0;
        if (subnet != NULL && sql_get_int(sql, &inactive, err,
                                          "SELECT count(*) FROM maas_inactive_keys WHERE network_id = ?1 AND key = ?2",
                                          "is", network.row.id, maas_subnet_keys[i]) != STATUS_OK) {
            return (int)err->code;
        }
        nic->links[i].subnet_name = inactive == 0 ? subnet : NULL;
    }
    return STATUS_OK;
}

/* What a device says by itself, without its network. */
static struct maas_nic own_options(const struct device_settings *device)
{
    static const char *const address_keys[MAAS_FAMILIES] = {"ipv4.address", "ipv6.address"};
    struct maas_nic nic = {.name = device->name, .hwaddr = settings_get(&device->options, "hwaddr")};
    for (size_t i = 0; i < MAAS_FAMILIES; i++) {
        const char *address = settings_get(&device->options, address_keys[i]);
        nic.links[i].subnet_name = settings_get(&device->options, maas_subnet_keys[i]);
        nic.links[i].address = str_eq(address, "none") ? NULL : address;
    }
    return nic;
}

/* A NIC without a MAC address gets a new one, which is added to `generated` as a volatile key. */
static int describe_nics(struct sql *sql, const struct instance *instance, struct settings *generated, const char **out,
                         struct arena *arena, struct error *err)
{
    const struct device_set *devices = &instance->expanded.devices;
    struct maas_nics nics = {.items = arena_alloc(arena, (devices->count + 1) * sizeof *nics.items)};
    /* The copy that a failover leaves on the lost member is registered only when it is started. */
    const bool is_left_over = settings_get(&instance->own.config, QUOTA_LEFT) != NULL;
    for (size_t i = 0; i < devices->count && !is_left_over; i++) {
        struct device_settings *device = &devices->items[i];
        struct maas_nic nic = own_options(device);
        if (!str_eq(settings_get(&device->options, "type"), "nic")) {
            continue;
        }
        if (settings_get(&device->options, "network") != NULL &&
            inherit_subnets(sql, instance->project_id, device, &nic, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (nic.links[0].subnet_name == NULL && nic.links[1].subnet_name == NULL) {
            continue;
        }
        if (instance_nic_hwaddr(sql, instance, device, generated, &nic.hwaddr, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
        nics.items[nics.count++] = nic;
    }
    *out = maas_nics_encode(&nics, arena);
    return STATUS_OK;
}

/* ---- hooks inside a transaction ---- */

static int is_used(struct sql *sql, struct arena *arena, bool *used, struct error *err)
{
    *used = maas_configured();
    return STATUS_OK;
}

static int store_nics(struct sql *sql, enum nic_event event, const struct instance *instance, struct arena *arena,
                      struct error *err)
{
    struct settings generated = {0};
    const char *nics = "";
    bool is_reserved = false;
    if (event == NIC_CHANGE && !member_connected(instance->member) &&
        reservations_have_address(sql, instance->id, &is_reserved, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (is_reserved) { /* MAAS would give the address to others; the end of the reservation calls this again */
        return STATUS_OK;
    }
    if (describe_nics(sql, instance, &generated, &nics, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < generated.count; i++) {
        if (config_put(sql, instance->id, generated.items[i].key, generated.items[i].value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return maas_row_store_nics(sql, instance->id, nics, err);
}

/* A key that is changed no longer has the value that an earlier version stored. */
static int activate_changed_keys(struct sql *sql, const struct network_change *change, struct arena *arena,
                                 struct error *err)
{
    for (size_t i = 0; change->before != NULL && i < MAAS_FAMILIES; i++) {
        const char *key = maas_subnet_keys[i];
        if (!str_eq(settings_get(change->before, key), settings_get(change->after, key)) &&
            sql_exec(sql, err, "DELETE FROM maas_inactive_keys WHERE network_id = ?1 AND key = ?2", "is", change->id,
                     key) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* ---- hooks outside a transaction ---- */

struct proposal {
    const struct instance *now, *next;
    struct settings *generated;
    struct arena *arena;
    struct maas_wanted wanted;
    bool needs_maas;
};

static int read_proposal(struct sql *sql, void *ud, struct error *err)
{
    struct proposal *in = ud;
    const struct instance *now = in->now, *next = in->next;
    const char *former = NULL;
    in->wanted = (struct maas_wanted){.name = next->name, .project = next->project, .machine = ""};
    if (describe_nics(sql, next, in->generated, &in->wanted.nics, in->arena, err) != STATUS_OK ||
        (now != NULL && describe_nics(sql, now, &(struct settings){0}, &former, in->arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    const bool same = now != NULL && str_eq(former, in->wanted.nics) && str_eq(now->name, next->name) &&
                      now->project_id == next->project_id;
    in->needs_maas = !same && !str_empty(in->wanted.nics); /* a deletion is queued */
    struct sql_stmt *s =
        sql_query(sql, "SELECT name FROM maas_machines WHERE node_id = ?1", "i", (int64_t)next->member);
    if (sql_next(s)) {
        in->wanted.machine = arena_strdup(in->arena, sql_text(s, 0));
    }
    return sql_done(s, err);
}

static int propose(const struct instance *now, const struct instance *next, struct settings *generated,
                   struct arena *arena, struct error *err)
{
    struct proposal in = {.now = now, .next = next, .generated = generated, .arena = arena};
    const int64_t deadline_ms = time_mono_ms() + MACHINE_WAIT_MS;
    if (!maas_configured()) {
        return STATUS_OK;
    }
    do {
        if (daemon_read(the_daemon, DB_LINEARIZABLE, read_proposal, &in, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    } while (in.needs_maas && str_empty(in.wanted.machine) && time_mono_ms() < deadline_ms &&
             background_pause(MACHINE_POLL_MS));
    return in.needs_maas ? maas_sync_required(next->id, &in.wanted, err) : STATUS_OK;
}

static int check_devices(const struct device_set *changed, struct error *err)
{
    struct maas_client client;
    int status = STATUS_OK;
    if (!maas_configured()) {
        return STATUS_OK;
    }
    maas_client_init_leading(&client);
    for (size_t i = 0; i < changed->count && status == STATUS_OK; i++) {
        struct maas_nic nic = own_options(&changed->items[i]);
        status = maas_nic_resolve(&client, &nic, err);
        if (status != STATUS_OK) {
            error_prefix(err, "Device \"%s\"", nic.name);
        }
    }
    maas_client_clear(&client);
    return status;
}

static int verify_network(const struct settings *changed, struct error *err)
{
    struct maas_client client;
    struct maas_nic nic = own_options(&(struct device_settings){.name = "", .options = *changed});
    if (!maas_configured()) {
        return STATUS_OK;
    }
    for (size_t i = 0; i < MAAS_FAMILIES; i++) {
        nic.links[i].address = NULL; /* ipv4.address and ipv6.address are the network's own */
    }
    maas_client_init_leading(&client);
    const int status = maas_nic_resolve(&client, &nic, err);
    maas_client_clear(&client);
    return status;
}

static void publish(int64_t instance)
{
    if (maas_configured()) {
        maas_sync_briefly(instance, false);
    }
}

static void verify(int64_t instance)
{
    if (maas_configured()) {
        maas_sync_briefly(instance, true);
    }
}

void maas__registry_bind(void)
{
    static const struct nic_registry registry = {.is_used = is_used,
                                                 .store = store_nics,
                                                 .propose = propose,
                                                 .check = check_devices,
                                                 .publish = publish,
                                                 .verify = verify};
    instance_nics_register(&registry);
    network_check_register(activate_changed_keys);
    network_verify_register(verify_network);
}

/* ---- the review of all instances ---- */

struct review {
    struct arena arena;
    int64_t *outdated;
    size_t count;
};

static int review_instance(struct sql *sql, const struct instance *instance, struct review *review, struct arena *arena,
                           struct error *err)
{
    const char *nics = "";
    struct maas_row *row = NULL;
    size_t count = 0;
    if (describe_nics(sql, instance, &(struct settings){0}, &nics, arena, err) != STATUS_OK ||
        maas_rows_load(sql, instance->id, &row, &count, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_eq(nics, count > 0 ? row->wanted.nics : "")) {
        review->outdated = arena_grow(&review->arena, review->outdated, review->count, sizeof *review->outdated);
        review->outdated[review->count++] = instance->id;
    }
    return STATUS_OK;
}

static int read_outdated(struct sql *sql, void *ud, struct error *err)
{
    struct review *review = ud;
    struct instance *instances = NULL;
    size_t count = 0;
    int status = instances_load(sql, &(struct instance_filter){0}, true, &review->arena, &instances, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        struct arena arena;
        arena_init(&arena);
        status = review_instance(sql, &instances[i], review, &arena, err);
        arena_clear(&arena);
    }
    return status;
}

static int write_current_nics(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct instance *instance = NULL;
    struct arena arena;
    arena_init(&arena);
    int status = instance_load_id(sql, *(const int64_t *)ud, &arena, &instance, err);
    if (status == STATUS_OK) {
        status = store_nics(sql, NIC_CHANGE, instance, &arena, err);
    }
    arena_clear(&arena);
    return status;
}

int maas__review_instances(struct error *err)
{
    struct review review = {0};
    arena_init(&review.arena);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_outdated, &review, NULL, err);
    for (size_t i = 0; i < review.count && status == STATUS_OK; i++) {
        status = daemon_write(the_daemon, NULL, write_current_nics, &review.outdated[i], NULL, NULL, NULL, err);
    }
    arena_clear(&review.arena);
    return status;
}
