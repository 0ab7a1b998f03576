/* The policy and the records of NICs. Each has a file, so that the tables are complete after a restart of the daemon
 * or the host, before a leader has sent anything. The files of records are not synced: ports do not outlive a power
 * failure, and the leader sends an overlay's NICs again. */
#include "isolation_private.h"

#include "proto/core/cleanup.h"
#include "proto/core/passing.h"
#include "proto/rpc/codec.h"
#include "server/agent/network/ip_addresses.h"
#include "server/agent/network/overlay/overlay.h"
#include "server/agent/system/sysfs.h"
#include "server/model/keys/project_name.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

#define PORT_PREFIX "port."
#define OVERLAY_PREFIX "nic."
#define POLICY_FILE "policy"

/* ---- files ---- */

static int write_file(const struct isolation *isolation, const char *name, const ProtobufCMessage *message,
                      struct error *err)
{
    AUTO(free_memory) char *path = xasprintf("%s/%s", isolation->directory, name);
    struct buf text = {0};
    codec_to_json(message, &text);
    int status = dir_make(isolation->directory, 0700, err);
    if (status == STATUS_OK) {
        status =
            (str_eq(name, POLICY_FILE) ? file_write_atomic : file_write_passing)(path, text.data, text.len, 0600, err);
    }
    buf_free(&text);
    return status;
}

/* Returns NULL if the file is missing or damaged. */
static ProtobufCMessage *read_file(const struct isolation *isolation, const char *name,
                                   const ProtobufCMessageDescriptor *descriptor, struct arena *arena)
{
    json_auto_t *json = json_load_file(arena_printf(arena, "%s/%s", isolation->directory, name), 0, NULL);
    return json != NULL ? codec_from_json(descriptor, json, arena, ERROR_IGNORED) : NULL;
}

/* ---- records ---- */

const struct nic_record *isolation__find(const struct isolation *isolation, const char *id)
{
    const struct nic_record *list = str_prefix(id, PORT_PREFIX) ? isolation->ports : isolation->overlay_nics;
    const struct nic_record *record = NULL;
    HASH_FIND_STR(list, id, record);
    return record;
}

static struct nic_record **list_for(struct isolation *isolation, const char *id)
{
    return str_prefix(id, PORT_PREFIX) ? &isolation->ports : &isolation->overlay_nics;
}

static void name_overlay_nic(const char *network, const char *hwaddr, char out[RECORD_ID_BYTES])
{
    snprintf(out, RECORD_ID_BYTES, OVERLAY_PREFIX "%s.%s", network, hwaddr);
}

const IsolatedNic *isolation__addresses_of(const struct isolation *isolation, const IsolatedNic *port)
{
    char id[RECORD_ID_BYTES];
    name_overlay_nic(port->network, port->hwaddr, id);
    const struct nic_record *record = isolation__find(isolation, id);
    return record != NULL && str_eq(record->nic->project, port->project) ? record->nic : port;
}

/* The chains of a port in an overlay have the addresses of the overlay's record. */
static void note_change(struct isolation *isolation, const struct nic_record *record, int change)
{
    const IsolatedNic *nic = record->nic;
    isolation__count(isolation, record, change);
    for (const struct nic_record *port = *nic->port == '\0' ? isolation->ports : NULL; port != NULL;
         port = port->hh.next) {
        if (str_eq(port->nic->hwaddr, nic->hwaddr)) {
            json_object_set_new(isolation->changed, port->id, json_true());
        }
    }
}

static void free_record(struct isolation *isolation, struct nic_record *record)
{
    struct nic_record **list = list_for(isolation, record->id);
    covey_assert(*list != NULL);
    HASH_DEL(*list, record);
    arena_clear(&record->arena);
    free(record);
}

static void drop_record(struct isolation *isolation, const struct nic_record *record)
{
    AUTO(free_memory) char *path = xasprintf("%s/%s", isolation->directory, record->id);
    note_change(isolation, record, -1);
    free_record(isolation, (struct nic_record *)record);
    unlink(path);
}

static void keep_record(struct isolation *isolation, const char *id, const IsolatedNic *nic)
{
    struct nic_record **list = list_for(isolation, id);
    struct nic_record *old = (struct nic_record *)isolation__find(isolation, id), *record = xcalloc(1, sizeof *record);
    snprintf(record->id, sizeof record->id, "%s", id);
    arena_init(&record->arena);
    record->nic = (IsolatedNic *)codec_copy(&nic->base, &record->arena);
    if (old != NULL) {
        note_change(isolation, old, -1);
        free_record(isolation, old);
    }
    HASH_ADD_STR(*list, id, record);
    note_change(isolation, record, +1);
}

/* The record counts even if its file cannot be written. */
static int put_record(struct isolation *isolation, const char *id, const IsolatedNic *nic, struct error *err)
{
    const struct nic_record *old = isolation__find(isolation, id);
    if (old != NULL && codec_equal(&old->nic->base, &nic->base)) {
        return STATUS_OK;
    }
    keep_record(isolation, id, nic);
    return write_file(isolation, id, &isolation__find(isolation, id)->nic->base, err);
}

static void put_or_log(struct isolation *isolation, const char *id, const IsolatedNic *nic)
{
    struct error err = ERROR_INIT;
    if (put_record(isolation, id, nic, &err) != STATUS_OK) {
        log_warn("network.isolation", "text=\"%s\"", err.text);
    }
}

/* ---- the NICs of overlays ---- */

static void put_overlay_nic(const struct network *overlay, const struct known_nic *known, json_t *kept)
{
    struct isolation *isolation = overlay->all->isolation;
    const struct overlay_state *state = overlay->driver_state;
    AUTO(free_memory) char *project = project_instance_key(known->project, "");
    if (json_object_get(isolation->projects, project) == NULL) {
        return;
    }
    char id[RECORD_ID_BYTES], owner[24];
    IsolatedNic nic = COVEY__INTERNAL__V1__ISOLATED_NIC__INIT;
    snprintf(owner, sizeof owner, "%lld", (long long)known->id);
    nic.project = project;
    nic.network = overlay->name;
    nic.hwaddr = (char *)known->hwaddr;
    nic.owner = owner;
    nic.confined = known->member != state->own->id; /* For a local NIC, its port decides. */
    nic.ipv4 = (char *)known->ipv4;
    nic.ipv6 = (char *)known->ipv6;
    name_overlay_nic(overlay->name, known->hwaddr, id);
    put_or_log(isolation, id, &nic);
    json_object_set_new(kept, id, json_true());
}

void isolation__change_overlay_nic(const struct network *overlay, const struct known_nic *old,
                                   const struct known_nic *nic)
{
    struct isolation *isolation = overlay->all->isolation;
    json_auto_t *kept = json_object();
    char id[RECORD_ID_BYTES];
    if (nic != NULL) {
        put_overlay_nic(overlay, nic, kept);
    }
    name_overlay_nic(overlay->name, old != NULL ? old->hwaddr : "", id);
    const struct nic_record *record =
        old != NULL && json_object_get(kept, id) == NULL ? isolation__find(isolation, id) : NULL;
    /* Another NIC may have got the MAC address earlier in the same update. */
    if (record != NULL && strtoll(record->nic->owner, NULL, 10) == old->id) {
        drop_record(isolation, record);
    }
}

void isolation__follow_overlay(const struct network *overlay)
{
    struct isolation *isolation = overlay->all->isolation;
    const struct overlay_state *state = overlay->driver_state;
    if (state == NULL || !state->has_nics || state->own == NULL) {
        return;
    }
    json_auto_t *kept = json_object();
    struct nic_record *record = NULL, *next = NULL;
    for (const struct known_nic *nic = state->nics; nic != NULL; nic = nic->hh.next) {
        put_overlay_nic(overlay, nic, kept);
    }
    HASH_ITER(hh, isolation->overlay_nics, record, next)
    {
        if (str_eq(record->nic->network, overlay->name) && json_object_get(kept, record->id) == NULL) {
            drop_record(isolation, record);
        }
    }
}

void isolation__follow_networks(const struct networks *all)
{
    struct nic_record *record = NULL, *next = NULL;
    HASH_ITER(hh, all->isolation->overlay_nics, record, next)
    {
        const struct network *network = NULL;
        HASH_FIND_STR(all->all, record->nic->network, network);
        if (network == NULL || network->driver != &overlay_driver) {
            drop_record(all->isolation, record);
        }
    }
}

/* ---- the policy ---- */

/* A NIC that is not confined yet has taken its addresses itself. They let its project reach it from other networks. */
static void learn_addresses(const struct networks *all, const struct nic_record *record)
{
    const struct network *network = NULL;
    IsolatedNic nic = *record->nic;
    HASH_FIND_STR(all->all, nic.network, network);
    if (nic.confined || network == NULL || network->driver->spans_cluster ||
        json_object_get(all->isolation->projects, nic.project) == NULL) {
        return;
    }
    Covey__V1__ListNetworkLeasesResponse list = COVEY__V1__LIST_NETWORK_LEASES_RESPONSE__INIT;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (*nic.ipv4 == '\0') {
        dns__leases(network, &arena, &list, ERROR_IGNORED); /* The doctor lists the instance in any case. */
    }
    for (size_t i = 0; i < list.n_leases; i++) {
        if (strcasecmp(list.leases[i]->hwaddr, nic.hwaddr) == 0) {
            *(strchr(list.leases[i]->address, ':') != NULL ? &nic.ipv6 : &nic.ipv4) = list.leases[i]->address;
        }
    }
    struct subnet subnet;
    if (*nic.ipv6 == '\0' && network__subnet(network, "ipv6", &subnet) && subnet.prefix <= EUI64_PREFIX_MAX) {
        nic.ipv6 = arena_alloc(&arena, SUBNET_TEXT_MAX);
        ipv6_from_hwaddr(&subnet, nic.hwaddr, nic.ipv6);
    }
    put_or_log(all->isolation, arena_strdup(&arena, record->id), &nic);
}

static void follow_projects(const struct networks *all)
{
    struct nic_record *record = NULL, *next = NULL;
    all->isolation->outdated = true;
    for (const struct network *network = all->all; network != NULL; network = network->hh.next) {
        if (network->driver == &overlay_driver) {
            isolation__follow_overlay(network);
        }
    }
    HASH_ITER(hh, all->isolation->ports, record, next) /* A record that is replaced comes again, and then stays. */
    {
        learn_addresses(all, record);
    }
}

static json_t *index_projects(const IsolationPolicy *policy)
{
    json_t *projects = json_object();
    for (size_t i = 0; i < policy->n_projects; i++) {
        AUTO(free_memory) char *project = project_instance_key(policy->projects[i]->name, "");
        json_object_set_new(projects, project, json_string(policy->projects[i]->destinations));
    }
    return projects;
}

/* A new leader does not know the addresses of a member that is down, or has not connected yet. */
static void keep_known_addresses(const IsolationPolicy *former, IsolationPolicy *policy, struct arena *arena)
{
    for (size_t i = 0; i < policy->n_members; i++) {
        for (size_t k = 0; k < former->n_members && policy->members[i]->n_addresses == 0; k++) {
            if (former->members[k]->member == policy->members[i]->member) {
                policy->members[i] =
                    (Covey__Internal__V1__MemberAddresses *)codec_copy(&former->members[k]->base, arena);
            }
        }
    }
}

int isolation__set_policy(struct networks *all, const IsolationPolicy *policy, struct error *err)
{
    struct isolation *isolation = all->isolation;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    IsolationPolicy *copy = (IsolationPolicy *)codec_copy(&policy->base, &arena);
    keep_known_addresses(isolation->policy, copy, &arena);
    if (!codec_equal(&copy->base, &isolation->policy->base)) {
        arena_clear(&isolation->arena);
        isolation->policy = (const IsolationPolicy *)codec_copy(&copy->base, &isolation->arena);
        isolation->unsaved = true;
    }
    json_auto_t *projects = index_projects(copy);
    if (!json_equal(projects, isolation->projects)) {
        json_decref(isolation->projects);
        isolation->projects = json_incref(projects);
        follow_projects(all);
    }
    if (isolation__apply(all, err) != STATUS_OK ||
        (isolation->unsaved && write_file(isolation, POLICY_FILE, &copy->base, err) != STATUS_OK)) {
        return (int)err->code;
    }
    isolation->unsaved = false;
    return STATUS_OK;
}

/* ---- ports ---- */

static int set_port(const struct networks *all, const IsolatedNic *nic, const char *id, struct error *err)
{
    struct isolation *isolation = all->isolation;
    const struct nic_record *old = isolation__find(isolation, id);
    const bool is_new = old == NULL || !old->nic->confined || !str_eq(old->nic->owner, nic->owner);
    if (nic->confined && is_new && json_object_get(isolation->projects, nic->project) == NULL) {
        json_object_set_new(isolation->projects, nic->project, json_string("")); /* The policy is on its way. */
        follow_projects(all);
    }
    if (!nic->confined) {
        put_or_log(isolation, id, nic);
        learn_addresses(all, isolation__find(isolation, id));
    } else if (put_record(isolation, id, nic, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* A fault of these tables keeps no instance of another project from starting. */
    struct error failure = ERROR_INIT;
    if (isolation__apply(all, &failure) == STATUS_OK || !nic->confined) {
        return STATUS_OK;
    }
    *err = failure;
    return (int)err->code;
}

int isolation__set_port(struct host *host, const struct bridge_nic *given, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const char *end = strrchr(given->key, '_');
    const struct network *network = NULL;
    IsolatedNic nic = COVEY__INTERNAL__V1__ISOLATED_NIC__INIT;
    nic.project = arena_strndup(&arena, given->key, end != NULL ? (size_t)(end + 1 - given->key) : 0);
    nic.network = (char *)given->network;
    nic.hwaddr = arena_strdup(&arena, given->hwaddr);
    for (char *c = nic.hwaddr; *c != '\0'; c++) {
        *c = (char)tolower((unsigned char)*c);
    }
    nic.port = (char *)given->port;
    nic.owner = (char *)given->key;
    nic.confined = given->confined;
    nic.ipv4 = (char *)given->ipv4;
    nic.ipv6 = (char *)given->ipv6;
    nic.routes = (char *)given->routes;
    pthread_mutex_lock(&host->networks->lock);
    HASH_FIND_STR(host->networks->all, given->network, network);
    const int status = network != NULL && network->driver->manages_addresses && bridge__has_subnet(network)
                           ? set_port(host->networks, &nic, arena_printf(&arena, PORT_PREFIX "%s", nic.port), err)
                           : STATUS_OK;
    pthread_mutex_unlock(&host->networks->lock);
    return status;
}

/* Takes the lock of the networks. */
static const struct nic_record *lock_port(struct host *host, const char *port)
{
    char id[RECORD_ID_BYTES];
    snprintf(id, sizeof id, PORT_PREFIX "%s", port);
    pthread_mutex_lock(&host->networks->lock);
    return isolation__find(host->networks->isolation, id);
}

void isolation__remove_port(struct host *host, const char *key, const char *port)
{
    const struct nic_record *record = lock_port(host, port);
    struct error err = ERROR_INIT; /* It becomes a condition. */
    if (record != NULL && str_eq(record->nic->owner, key)) {
        drop_record(host->networks->isolation, record);
        isolation__apply(host->networks, &err);
    }
    pthread_mutex_unlock(&host->networks->lock);
}

bool isolation__is_waiting(struct host *host, const char *port)
{
    const struct nic_record *record = lock_port(host, port);
    const bool waits = record != NULL && !record->nic->confined &&
                       json_object_get(host->networks->isolation->projects, record->nic->project) != NULL;
    pthread_mutex_unlock(&host->networks->lock);
    return waits;
}

/* ---- the daemon's start and stop ---- */

static void read_records(struct isolation *isolation, const char *prefix)
{
    json_auto_t *names = sysfs_names("", isolation->directory, prefix);
    for (size_t i = 0; i < json_array_size(names); i++) {
        const char *name = json_string_value(json_array_get(names, i));
        AUTO(arena_clear) struct arena arena;
        arena_init(&arena);
        const IsolatedNic *nic =
            (const IsolatedNic *)read_file(isolation, name, &covey__internal__v1__isolated_nic__descriptor, &arena);
        const char *end = nic == NULL ? NULL : *nic->port != '\0' ? nic->port : nic->hwaddr;
        /* A crash may have left a temporary file. */
        if (end != NULL && strlen(name) > strlen(end) && str_eq(name + strlen(name) - strlen(end), end)) {
            keep_record(isolation, name, nic);
        }
    }
}

void isolation__open(struct networks *all, const char *state_dir)
{
    static const IsolationPolicy none = COVEY__INTERNAL__V1__ISOLATION_POLICY__INIT;
    struct isolation *isolation = all->isolation = xcalloc(1, sizeof *isolation);
    char digest[65];
    size_t rules = 0;
    sha256_hex(state_dir, strlen(state_dir), digest);
    snprintf(isolation->table, sizeof isolation->table, "isolation/%.8s", digest); /* Daemons can share a host. */
    isolation->directory = xasprintf("%s/networks/.isolation", state_dir); /* No network's name starts with a dot. */
    arena_init(&isolation->arena);
    arena_init(&isolation->pending);
    const ProtobufCMessage *stored = read_file(isolation, POLICY_FILE, none.base.descriptor, &isolation->arena);
    isolation->policy = stored != NULL ? (const IsolationPolicy *)stored : &none;
    isolation->projects = index_projects(isolation->policy);
    isolation->uses = json_object();
    isolation->changed = json_object();
    isolation->outdated = true;
    isolation->may_exist =
        access(isolation->directory, F_OK) == 0 &&
        nft__count_rules((struct nft_table){"bridge", isolation->table}, &rules, ERROR_IGNORED) == STATUS_OK &&
        rules > 0;
    read_records(isolation, OVERLAY_PREFIX);
    read_records(isolation, PORT_PREFIX);
    isolation__repair(all, false);
}

static void free_records(struct nic_record **list)
{
    struct nic_record *record = *list;
    HASH_CLEAR(hh, *list);
    while (record != NULL) {
        struct nic_record *next = record->hh.next;
        arena_clear(&record->arena);
        free(record);
        record = next;
    }
}

void isolation__close(struct networks *all)
{
    struct isolation *isolation = all->isolation;
    free_records(&isolation->ports);
    free_records(&isolation->overlay_nics);
    free(isolation->hooks[TABLE_BRIDGE]);
    free(isolation->hooks[TABLE_INET]);
    json_decref(isolation->projects);
    json_decref(isolation->uses);
    json_decref(isolation->changed);
    arena_clear(&isolation->arena);
    arena_clear(&isolation->pending);
    free(isolation->directory);
    free(isolation);
}
