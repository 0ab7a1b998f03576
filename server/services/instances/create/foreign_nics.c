/* See foreign_nics.h. The names of an OVA's networks mean nothing here, so its further NICs are not connected. The
 * bridges of Proxmox VE have names such as vmbr0, which a network, its parent, or the parent of a profile's NIC may
 * have too. Each VLAN of such a bridge corresponds to a LAN of its own. */
#include "foreign_nics.h"

#include "import_overrides.h"
#include "server/agent/network/driver.h"
#include "server/model/devices/device_options.h"
#include "server/model/keys/key_table.h"
#include "server/model/keys/project_name.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/networks/addresses/devices.h"
#include "server/services/networks/addresses/isolated_nics.h"
#include "server/services/networks/read/lans.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

#define MAIN_BRIDGE "vmbr0" /* Proxmox VE's installer connects it to the LAN */
#define FIRST_INTERFACE "enp5s0"

typedef Covey__Internal__V1__ForeignNic Nic;

static bool is_nic(const struct device_settings *device)
{
    return str_eq(settings_get(&device->options, "type"), "nic");
}

/* The profiles lack a device of this name if they have too few NICs. */
static const char *name_of(const struct foreign_nics *nics, size_t index)
{
    size_t number = 0;
    for (size_t i = 0; i < nics->profiles->count; i++) {
        if (is_nic(&nics->profiles->items[i]) && number++ == index) {
            return nics->profiles->items[i].name;
        }
    }
    for (size_t suffix = number;; suffix++) {
        const char *name = arena_printf(nics->arena, "eth%zu", suffix);
        if (devices_find(nics->profiles, name) == NULL && number++ == index) {
            return name;
        }
    }
}

/* Returns the device's network or parent, or "". */
static const char *link_of(const struct device_settings *device)
{
    const char *network = settings_get(&device->options, "network"), *parent = settings_get(&device->options, "parent");
    return network != NULL ? network : parent != NULL ? parent : "";
}

static bool has_former_link(const struct device_settings *device, const Nic *nic)
{
    return !str_empty(nic->network) && str_eq(link_of(device), nic->network);
}

static bool is_on_lan(const struct device_settings *device, const char *lan)
{
    return lan != NULL && str_eq(link_of(device), lan);
}

/* The options that the NIC had. An interface needs no option to get the name of its device, and none for the VLAN of
 * its `lan`, which may be NULL. */
static struct settings former_options(const Nic *nic, const struct device_settings *device, const char *lan,
                                      struct arena *arena)
{
    struct settings options = {0};
    settings_from_map(&options, nic->options, nic->n_options, arena);
    if (settings_get(&device->options, "name") == NULL && str_eq(settings_get(&options, "name"), device->name)) {
        settings_set(&options, "name", NULL, arena);
    }
    if (nic->vlan != 0 && !is_on_lan(device, lan)) {
        settings_set(&options, "vlan", arena_printf(arena, "%lld", (long long)nic->vlan), arena);
    }
    return options;
}

static const char *without_prefix(const char *address, struct arena *arena)
{
    return arena_strndup(arena, address, strcspn(address, "/"));
}

/* The host configures the interfaces of an application. Other guests have their addresses in their files. */
static bool is_application(const struct foreign_nics *nics)
{
    return !str_empty(nics->machine->drives[0]->disk->runtime_config);
}

/* Whether the profiles have a NIC at this position that the guest did not have, and that the user has not asked for. */
static bool is_masked(const struct foreign_nics *nics, size_t index)
{
    return (nics->machine->proxmox || nics->machine->ova) && index >= nics->machine->n_nics &&
           !import_overrides_have_device(nics->overrides, name_of(nics, index));
}

static const char *unplugging_option(const struct device_settings *device)
{
    return str_eq(settings_get(&device->options, "attached"), "false") ? "attached" : "connected";
}

static bool is_unplugged(const struct device_settings *device)
{
    return str_eq(settings_get(&device->options, unplugging_option(device)), "false");
}

/* ---- the devices ---- */

struct connection {
    struct sql *sql;
    int64_t project;
    struct arena *arena;
    struct device_settings device; /* without options if the NIC is not connected */
    const char *lan;               /* the one for its bridge and VLAN, or NULL */
    uint64_t member;
    bool is_assigned; /* the caller may not choose addresses */
};

/* Whether another instance has this address in the NIC's network. */
static bool is_taken(const struct connection *in, const char *key, const char *address)
{
    struct device_settings probe = {.name = in->device.name};
    settings_overlay(&probe.options, &in->device.options, in->arena);
    settings_set(&probe.options, "hwaddr", NULL, in->arena);
    settings_set(&probe.options, "ipv4.address", NULL, in->arena);
    settings_set(&probe.options, "ipv6.address", NULL, in->arena);
    settings_set(&probe.options, key, address, in->arena);
    const struct instance who = {
        .project_id = in->project, .name = "", .member = in->member, .own.devices = {&probe, 1}};
    return instance_check_new_addresses(in->sql, &who, NULL, &who.own.devices, in->arena, ERROR_IGNORED) ==
           STATUS_INVALID_ARGUMENT;
}

/* Which options are valid depends on the type of the NIC and on its network. The notes name those that are not. */
static void try_option(struct connection *in, const char *key, const char *value)
{
    const struct device_set alone = {&in->device, 1}, none = {0};
    const char *before = settings_get(&in->device.options, key);
    struct error refusal = ERROR_INIT;
    settings_set(&in->device.options, key, value, in->arena);
    if (device_set_check(&alone, false, &refusal) != STATUS_OK ||
        device_set_supported(NULL, &alone, &refusal) != STATUS_OK ||
        networks_check_devices(in->sql, in->project, NULL, &alone, &refusal) != STATUS_OK ||
        (in->is_assigned && str_prefix(key, "ipv") &&
         isolated_nics_check(in->sql, in->project, &none, &none, &alone, in->arena, &refusal) != STATUS_OK)) {
        settings_set(&in->device.options, key, before, in->arena);
    }
}

static int has_network(const struct connection *in, const char *name, bool *found, struct error *err)
{
    struct stored_network network;
    struct error why = ERROR_INIT;
    char *project = NULL;
    int status = sql_get_text(in->sql, &project, &why, "SELECT name FROM projects WHERE id = ?1", "i", in->project);
    if (status == STATUS_OK) {
        status = network_load_visible(in->sql, project, name, &network, in->arena, &why);
    }
    free(project);
    *found = status == STATUS_OK && network.row.state == PHASED_CREATED;
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        *err = why;
        return status;
    }
    return STATUS_OK;
}

static bool is_in_profiles(const Nic *nic, const struct device_set *profiles)
{
    for (size_t i = 0; i < profiles->count; i++) {
        const struct device_settings *other = &profiles->items[i];
        if (is_nic(other) && has_former_link(other, nic) &&
            str_eq(settings_get(&other->options, "nictype"), "bridged")) {
            return true;
        }
    }
    return false;
}

/* The main bridge corresponds to a LAN of any name, unless its own name means something here. */
static int find_lan(struct connection *in, const Nic *nic, const struct device_set *profiles, struct error *err)
{
    bool named = false;
    in->lan = NULL;
    if (str_empty(nic->network)) {
        return STATUS_OK;
    }
    if (has_network(in, nic->network, &named, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct lan_wish wish = {.bridge = nic->network,
                                  .vlan = nic->vlan,
                                  .any_bridge =
                                      str_eq(nic->network, MAIN_BRIDGE) && !named && !is_in_profiles(nic, profiles)};
    return lans_find(in->sql, in->project, wish, &in->lan, in->arena, err);
}

int foreign_nics_find_lans(struct sql *sql, struct foreign_nics *nics, int64_t project, struct error *err)
{
    nics->lans = arena_alloc(nics->arena, (nics->machine->n_nics + 1) * sizeof *nics->lans);
    for (size_t i = 0; i < nics->machine->n_nics && nics->machine->proxmox; i++) {
        struct connection connection = {.sql = sql, .project = project, .arena = nics->arena};
        if (find_lan(&connection, nics->machine->nics[i], nics->profiles, err) != STATUS_OK) {
            return (int)err->code;
        }
        nics->lans[i] = connection.lan;
    }
    return STATUS_OK;
}

/* Connects the NIC to its LAN, or to its former bridge if a network has that name or a profile uses it. */
static int follow_bridge(struct connection *in, const Nic *nic, const struct device_set *profiles, struct error *err)
{
    struct settings options = {0};
    bool found = false;
    if (find_lan(in, nic, profiles, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_empty(nic->network) || str_eq(link_of(&in->device), in->lan != NULL ? in->lan : nic->network)) {
        return STATUS_OK;
    }
    if (has_network(in, nic->network, &found, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->lan != NULL || found) {
        settings_set(&options, "network", in->lan != NULL ? in->lan : nic->network, in->arena);
    } else if (is_in_profiles(nic, profiles)) {
        settings_set(&options, "nictype", "bridged", in->arena);
        settings_set(&options, "parent", nic->network, in->arena);
    }
    if (options.count > 0) {
        settings_set(&options, "type", "nic", in->arena);
        in->device.options = options;
    }
    return STATUS_OK;
}

struct family {
    const char *address_key, *gateway_key;
    const char *address; /* with its prefix length; may be empty */
};

/* A network that manages its addresses must not lease this one to others. Elsewhere, an application gets it with its
 * prefix length. The former gateway is of no use without the address. */
static void add_address(struct connection *in, struct family family, bool of_application)
{
    if (str_empty(family.address)) {
        return;
    }
    const bool is_free = !is_taken(in, family.address_key, family.address);
    if (is_free && settings_get(&in->device.options, "network") != NULL) {
        try_option(in, family.address_key, without_prefix(family.address, in->arena));
    }
    if (is_free && of_application && settings_get(&in->device.options, family.address_key) == NULL) {
        try_option(in, family.address_key, family.address);
    }
    if (of_application && settings_get(&in->device.options, family.address_key) == NULL) {
        settings_set(&in->device.options, family.gateway_key, NULL, in->arena);
    }
}

static void add_former_options(struct connection *in, const Nic *nic, bool of_application)
{
    const struct settings options = former_options(nic, &in->device, in->lan, in->arena);
    for (size_t i = 0; i < options.count; i++) {
        /* The number of a VLAN means nothing in another network. */
        if (!str_eq(options.items[i].key, "vlan") || has_former_link(&in->device, nic)) {
            try_option(in, options.items[i].key, options.items[i].value);
        }
    }
    add_address(in, (struct family){"ipv4.address", "ipv4.gateway", nic->ipv4}, of_application);
    add_address(in, (struct family){"ipv6.address", "ipv6.gateway", nic->ipv6}, of_application);
}

/* A NIC without a cable stays so, and a guest of one VLAN must not appear in another. */
static int unplug_if_needed(struct connection *in, const Nic *nic, bool of_container, struct error *err)
{
    struct stored_network network;
    bool is_lan = false;
    if (networks_load_for_nic(in->sql, in->project, &in->device, &network, in->arena, err) != STATUS_OK ||
        lans_contain(in->sql, &network, &is_lan, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *vlan = is_lan ? settings_get(&network.config, "vlan") : NULL;
    const bool in_other_vlan = is_lan && nic->vlan != 0 && (vlan == NULL || strtoll(vlan, NULL, 10) != nic->vlan);
    if (!nic->unplugged && !in_other_vlan) {
        return STATUS_OK;
    }
    const char *type = settings_get(&in->device.options, "nictype");
    if (type == NULL && network.driver != NULL) {
        type = is_lan ? "bridged" : network.driver->nic_type;
    }
    /* The host can take away the carrier only if it keeps one end of the interface. */
    const bool has_cable =
        words_contain(of_container ? "bridged ovn p2p routed" : "bridged ovn p2p routed macvlan", type);
    settings_set(&in->device.options, has_cable ? "connected" : "attached", "false", in->arena);
    return STATUS_OK;
}

static int add_nic(struct connection *in, const struct foreign_nics *nics, size_t index, struct device_set *own,
                   struct error *err)
{
    const Nic *nic = index < nics->machine->n_nics ? nics->machine->nics[index] : NULL;
    const bool follows_bridge = nic != NULL && nics->machine->proxmox;
    const struct device_settings *inherited = devices_find(nics->profiles, in->device.name);
    if (is_masked(nics, index)) {
        settings_set(&devices_add(own, in->device.name, in->arena)->options, "type", "none", in->arena);
        return STATUS_OK;
    }
    if (inherited != NULL) {
        settings_overlay(&in->device.options, &inherited->options, in->arena);
    }
    if (follows_bridge && follow_bridge(in, nic, nics->profiles, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in->device.options.count == 0) {
        return STATUS_OK;
    }
    if (follows_bridge) {
        add_former_options(in, nic, is_application(nics));
    }
    if (nic != NULL && unplug_if_needed(in, nic, nics->machine->container, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (nic != NULL && !str_empty(nic->address)) { /* a profile's address would replace it */
        settings_set(&in->device.options, "hwaddr", NULL, in->arena);
    }
    if (nic != NULL ? !nic->virtio : nics->machine->lacks_virtio) {
        settings_set(&in->device.options, "model", "e1000e", in->arena);
    } else if (nic != NULL && !nics->machine->container) {
        settings_set(&in->device.options, "model", NULL, in->arena);
    }
    if (inherited == NULL || !settings_same(&inherited->options, &in->device.options)) {
        devices_add(own, in->device.name, in->arena)->options = in->device.options;
    }
    return STATUS_OK;
}

/* Returns NULL if the NIC is not connected. */
static const struct device_settings *find_nic(const struct foreign_nics *nics, const struct device_set *own,
                                              size_t index)
{
    const struct device_settings *device = devices_find(own, name_of(nics, index));
    if (device == NULL) {
        device = devices_find(nics->profiles, name_of(nics, index));
    }
    return device != NULL && is_nic(device) ? device : NULL;
}

/* Of several NICs in one network, the first one with the highest rank stays. */
static int rank_of(const struct foreign_nics *nics, const struct device_settings *device, size_t index)
{
    enum { WAS_THERE = 1, PLUGGED_IN = 2, NAMED_BY_USER = 4 };
    return (has_former_link(device, nics->machine->nics[index]) ? WAS_THERE : 0) +
           (is_unplugged(device) ? 0 : PLUGGED_IN) +
           (import_overrides_have_device(nics->overrides, device->name) ? NAMED_BY_USER : 0);
}

/* A network with a DNS server takes only one NIC of an instance. The admission reports other errors. */
static bool must_yield(struct sql *sql, const struct foreign_nics *nics, int64_t project, const struct device_set *own,
                       size_t index)
{
    const struct device_settings *device = find_nic(nics, own, index);
    if (device == NULL || import_overrides_have_device(nics->overrides, device->name)) {
        return false;
    }
    const struct device_set ours = {&(struct device_settings){.name = device->name, .options = device->options}, 1};
    for (size_t i = 0; i < nics->machine->n_nics; i++) {
        const struct device_settings *other = find_nic(nics, own, i);
        if (i == index || other == NULL ||
            import_overrides_have_any_option(nics->overrides, other->name, "network nictype parent type")) {
            continue;
        }
        const int lead = rank_of(nics, other, i) - rank_of(nics, device, index);
        const struct device_set theirs = {&(struct device_settings){.name = other->name, .options = other->options}, 1};
        if ((lead > 0 || (lead == 0 && i < index)) &&
            networks_check_beside(sql, "", NULL, (struct project_devices){project, &ours},
                                  (struct project_devices){project, &theirs},
                                  ERROR_IGNORED) == STATUS_INVALID_ARGUMENT) {
            return true;
        }
    }
    return false;
}

static void leave_out(const struct foreign_nics *nics, const char *name, struct device_set *own)
{
    devices_remove(own, name);
    if (devices_find(nics->profiles, name) != NULL) {
        settings_set(&devices_add(own, name, nics->arena)->options, "type", "none", nics->arena);
    }
}

int foreign_nics_add(struct sql *sql, const struct foreign_nics *nics, int64_t project, struct device_set *own,
                     struct error *err)
{
    struct restrictions rules = {0};
    if (nics->of_tenant && restrictions_load(sql, project, &rules, nics->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < nics->machine->n_nics || devices_find(nics->profiles, name_of(nics, i)) != NULL; i++) {
        struct connection connection = {
            sql, project, nics->arena, {.name = name_of(nics, i)}, NULL, nics->member, restriction_isolates(&rules)};
        if (add_nic(&connection, nics, i, own, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < nics->machine->n_nics; i++) {
        if (must_yield(sql, nics, project, own, i)) {
            leave_out(nics, name_of(nics, i), own);
        }
    }
    return STATUS_OK;
}

void foreign_nics_keep_addresses(struct sql *sql, const struct foreign_nics *nics, struct settings *config)
{
    struct settings seen = {0};
    for (size_t i = 0; i < nics->machine->n_nics; i++) {
        const char *address = nics->machine->nics[i]->address;
        const char *key = arena_printf(nics->arena, "volatile.%s.hwaddr", name_of(nics, i));
        if (device_is_mac(address) && settings_get(config, key) == NULL && settings_get(&seen, address) == NULL &&
            !instance_mac_taken(sql, address)) {
            settings_set(config, key, address, nics->arena);
            settings_set(&seen, address, key, nics->arena);
        }
    }
}

/* ---- notes ---- */

/* Returns whether the NIC has its `former` address, which is empty if the file has none. An address that the user has
 * chosen needs no note, unless it cuts the guest off. */
static bool note_mac(struct sql *sql, const struct foreign_nics *nics, const char *former,
                     const struct device_settings *device, const struct instance *instance, struct foreign_notes *notes)
{
    const char *key = arena_printf(nics->arena, "volatile.%s.hwaddr", device->name);
    const char *fixed = settings_get(&device->options, "hwaddr");
    const char *address = fixed != NULL ? fixed : settings_get(&instance->own.config, key);
    const bool is_chosen = fixed != NULL || import_overrides_have_key(nics->overrides, key);
    if (address == NULL || strcasecmp(address, former) == 0) {
        return true;
    }
    const char *reason = instance_mac_taken(sql, former) ? "is in use" : "needs an administrator";
    if (nics->machine->finds_nics_by_address && *former != '\0') {
        foreign_notes_add(notes, FOREIGN_NOTE_BOOT,
                          "%s has the MAC address %s, because %s %s; cloud-init has bound the guest's addresses to the "
                          "former one, so the NIC stays down until you set %s to that or correct the guest's files",
                          device->name, address, former, is_chosen ? "was overridden" : reason, key);
    } else if (!is_chosen && *former != '\0') {
        foreign_notes_add(notes, FOREIGN_NOTE_OTHER, "%s has the MAC address %s, because %s %s", device->name, address,
                          former, reason);
    } else if (!is_chosen) {
        foreign_notes_add(
            notes, FOREIGN_NOTE_OTHER,
            "%s has a new MAC address, because the file has none; if the guest's network settings, a DHCP "
            "reservation or a license are bound to the former one, set %s",
            device->name, key);
    }
    return false;
}

/* Returns the NIC's former options that the device lacks, each as " KEY=VALUE". */
static const char *list_missing(const Nic *nic, const struct device_settings *device, const char *lan,
                                struct arena *arena)
{
    const struct settings options = former_options(nic, device, lan, arena);
    const char *list = "";
    for (size_t i = 0; i < options.count; i++) {
        if (!str_eq(settings_get(&device->options, options.items[i].key), options.items[i].value)) {
            list = arena_printf(arena, "%s %s=%s", list, options.items[i].key, options.items[i].value);
        }
    }
    return list;
}

static void note_bridge(const Nic *nic, const struct device_settings *device, const char *lan,
                        struct foreign_notes *notes)
{
    const char *missing = list_missing(nic, device, lan, notes->arena);
    const char *vlan = nic->vlan != 0 ? arena_printf(notes->arena, "VLAN %lld of ", (long long)nic->vlan) : "";
    const char *relation = is_unplugged(device) ? "belongs to" : "is connected to";
    if (lan == NULL && nic->vlan != 0 && settings_get(&device->options, "vlan") == NULL && is_unplugged(device) &&
        !nic->unplugged) {
        foreign_notes_add(notes, FOREIGN_NOTE_BOOT,
                          "%s is unplugged, because no network corresponds to %s%s; create one, set it as the NIC's "
                          "network, and unset its option %s",
                          device->name, vlan, nic->network, unplugging_option(device));
    } else if (is_on_lan(device, lan) && !has_former_link(device, nic)) {
        foreign_notes_add(notes, FOREIGN_NOTE_OTHER, "%s %s %s, which replaces %s%s", device->name, relation, lan, vlan,
                          nic->network);
    } else if (!str_empty(nic->network) && !has_former_link(device, nic) && *link_of(device) != '\0') {
        foreign_notes_add(notes, FOREIGN_NOTE_OTHER, "%s %s %s instead of %s", device->name, relation, link_of(device),
                          nic->network);
    } else if (str_empty(nic->network) && !is_unplugged(device) && *link_of(device) != '\0') {
        foreign_notes_add(notes, FOREIGN_NOTE_OTHER, "%s is connected to %s; the file names no network for it",
                          device->name, link_of(device));
    }
    if (*missing != '\0') {
        foreign_notes_add(notes, FOREIGN_NOTE_OTHER, "%s lacks its former options:%s", device->name, missing);
    }
}

static void note_addresses(const struct foreign_nics *nics, const Nic *nic, const struct connection *in,
                           struct foreign_notes *notes)
{
    const struct device_settings *device = &in->device;
    const char *const addresses[][2] = {{"ipv4.address", nic->ipv4}, {"ipv6.address", nic->ipv6}};
    for (size_t i = 0; i < countof(addresses); i++) {
        const char *former = addresses[i][1], *present = settings_get(&device->options, addresses[i][0]);
        if (str_empty(former) || str_eq(present, former) || str_eq(present, without_prefix(former, nics->arena))) {
            continue;
        }
        if (is_application(nics)) {
            foreign_notes_add(notes, FOREIGN_NOTE_OTHER, "%s gets another address instead of %s", device->name, former);
        } else if (is_taken(in, addresses[i][0], former)) {
            foreign_notes_add(notes, FOREIGN_NOTE_BOOT,
                              "%s had the static address %s, which another instance has; change it in the guest's "
                              "files, or the two disturb each other",
                              device->name, former);
        } else {
            foreign_notes_add(notes, FOREIGN_NOTE_OTHER,
                              "%s had the static address %s, which covey has not reserved; if it does not fit the "
                              "network, change it in the guest's files",
                              device->name, former);
        }
    }
}

/* Returns the network in which another NIC has taken the place of this absent one, or NULL. */
static const char *find_full_network(const struct foreign_nics *nics, size_t index, const struct instance *instance)
{
    const Nic *nic = nics->machine->nics[index];
    const struct device_settings *inherited = devices_find(nics->profiles, name_of(nics, index));
    if (import_overrides_have_device(nics->overrides, name_of(nics, index))) {
        return NULL;
    }
    for (size_t i = 0; i < instance->expanded.devices.count && nics->machine->proxmox; i++) {
        if (has_former_link(&instance->expanded.devices.items[i], nic)) {
            return nic->network;
        }
    }
    return inherited != NULL ? link_of(inherited) : NULL;
}

static void note_absence(const struct foreign_nics *nics, size_t index, const struct instance *instance,
                         struct foreign_notes *notes)
{
    struct arena *arena = nics->arena;
    const Nic *nic = nics->machine->nics[index];
    const char *name = name_of(nics, index), *full = find_full_network(nics, index, instance);
    const bool has_mask = devices_find(&instance->own.devices, name) != NULL;
    foreign_notes_add(
        notes, full != NULL ? FOREIGN_NOTE_BOOT : FOREIGN_NOTE_OTHER,
        "The NIC %s is not connected%s; add it with: covey config device %s %s %s %s network=NETWORK%s%s%s%s",
        str_empty(nic->network) ? name : arena_printf(arena, "of the network \"%s\"", nic->network),
        full != NULL
            ? arena_printf(arena, ", because %s takes only one NIC of an instance unless it has dns.mode=none", full)
            : "",
        has_mask ? "set" : "add", instance->name, name, has_mask ? "type=nic" : "nic",
        nic->virtio ? "" : " model=e1000e", list_missing(nic, &(struct device_settings){.name = name}, NULL, arena),
        nic->unplugged ? " connected=false" : "", project_option(instance->project, arena));
}

/* Returns whether the guest has the NIC with its MAC address. */
static bool note_nic(struct sql *sql, const struct foreign_nics *nics, size_t index, const struct instance *instance,
                     struct foreign_notes *notes)
{
    const Nic *nic = nics->machine->nics[index];
    const char *name = name_of(nics, index);
    const struct device_settings *device = devices_find(&instance->expanded.devices, name);
    if (device == NULL) {
        note_absence(nics, index, instance, notes);
        return false;
    }
    if (!is_nic(device)) { /* the user has replaced it */
        return false;
    }
    const bool has_mac = note_mac(sql, nics, nic->address, device, instance, notes);
    if (nic->unplugged && is_unplugged(device)) {
        foreign_notes_add(notes, FOREIGN_NOTE_OTHER, "%s is unplugged; to plug it in, unset its option %s", name,
                          unplugging_option(device));
    }
    const struct connection connection = {sql, instance->project_id, nics->arena, *device, NULL, nics->member};
    note_bridge(nic, device, nics->lans[index], notes);
    note_addresses(nics, nic, &connection, notes);
    return has_mac;
}

static bool has_nic(const struct instance *instance)
{
    for (size_t i = 0; i < instance->expanded.devices.count; i++) {
        if (str_eq(settings_get(&instance->expanded.devices.items[i].options, "type"), "nic")) {
            return true;
        }
    }
    return false;
}

static void note_interfaces(const struct foreign_nics *nics, const struct instance *instance, bool keeps_macs,
                            struct foreign_notes *notes)
{
    const Covey__Internal__V1__ForeignMachine *machine = nics->machine;
    if (machine->finds_nics_by_address) { /* cloud-init renames the interface itself only for this kind of guest */
        if (keeps_macs) {
            foreign_notes_add(notes, FOREIGN_NOTE_OTHER,
                              "cloud-init has bound the guest's addresses to its MAC addresses; only a guest with "
                              "systemd-networkd and no netplan may need " FIRST_INTERFACE " instead of eth0 in "
                              "/etc/systemd/network");
        }
    } else if (machine->windows) {
        foreign_notes_add(notes, FOREIGN_NOTE_BOOT,
                          "Windows takes the NICs for new ones, because their PCI addresses differ; set a static "
                          "address again on its screen");
    } else if (!str_empty(machine->first_interface) &&
               devices_find(&instance->expanded.devices, name_of(nics, 0)) != NULL) {
        foreign_notes_add(notes, FOREIGN_NOTE_BOOT,
                          "The interface %s is now " FIRST_INTERFACE
                          "%s; a guest that configures it by that name has no "
                          "network until you correct the name on its console",
                          machine->first_interface, machine->n_nics > 1 ? ", and the others have new names too" : "");
    } else {
        foreign_notes_add(notes, FOREIGN_NOTE_BOOT,
                          "The guest's interfaces may have other names, such as " FIRST_INTERFACE "; a guest that "
                          "configures them by name has no network until you correct that on its console");
    }
}

void foreign_nics_note(struct sql *sql, const struct foreign_nics *nics, const struct instance *instance,
                       struct foreign_notes *notes)
{
    const bool is_bare = !nics->machine->proxmox && !nics->machine->ova;
    bool keeps_macs = true;
    for (size_t i = 0; i < nics->machine->n_nics || devices_find(nics->profiles, name_of(nics, i)) != NULL; i++) {
        const struct device_settings *device = devices_find(&instance->expanded.devices, name_of(nics, i));
        if (i < nics->machine->n_nics) {
            keeps_macs &= note_nic(sql, nics, i, instance, notes);
        } else if (is_bare && device != NULL) {
            note_mac(sql, nics, "", device, instance, notes);
        } else if (is_masked(nics, i)) {
            foreign_notes_add(notes, FOREIGN_NOTE_OTHER,
                              "The guest had no %sNIC, so it lacks the profile's %s; to give it that, run: covey "
                              "config device remove %s %s%s",
                              i > 0 ? "further " : "", name_of(nics, i), instance->name, name_of(nics, i),
                              project_option(instance->project, nics->arena));
        }
    }
    if (!nics->machine->container && has_nic(instance)) {
        note_interfaces(nics, instance, keeps_macs, notes);
    }
}
