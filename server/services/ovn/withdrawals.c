/* See withdrawals.h. */
#include "withdrawals.h"

#include "ovn.h"
#include "reconcile.h"
#include "server/core/base/daemon.h"
#include "server/lib/ovsdb/ovsdb_values.h"

#include <stdlib.h>
#include <string.h>

enum {
    HOSTS_MS = 5000, /* a chassis that is down never catches up */
    ID_BYTES = 24,
};

static struct {
    pthread_mutex_t lock; /* protects the rest */
    struct ovn_withdrawal *items;
    size_t count;
    uint64_t term, serial;
    json_t *inherited; /* the IDs of the networks whose rows were read in this term, as keys */
} table = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void (*on_inherited)(void);

static void lock_table(void)
{
    pthread_mutex_lock(&table.lock);
    const uint64_t term = daemon_leading_term(the_daemon);
    if (term != table.term) {
        table.term = term;
        table.count = 0;
        json_object_clear(table.inherited);
    }
}

static struct ovn_withdrawal *find_entry(int64_t network, const char *address)
{
    for (size_t i = 0; i < table.count; i++) {
        if (table.items[i].network == network && str_eq(table.items[i].address, address)) {
            return &table.items[i];
        }
    }
    return NULL;
}

static struct ovn_withdrawal *add_entry(void)
{
    table.items = xrealloc(table.items, (table.count + 1) * sizeof *table.items);
    return &table.items[table.count++];
}

bool ovn_withdrawal_set(const struct ovn_withdrawal *entry)
{
    lock_table();
    struct ovn_withdrawal *stored = find_entry(entry->network, entry->address);
    if (entry->serial != 0 && (stored == NULL || stored->serial != entry->serial)) {
        pthread_mutex_unlock(&table.lock);
        return false;
    }
    const bool changed = entry->state != (stored != NULL ? stored->state : OVN_BACKEND_IN_USE);
    if (stored == NULL) {
        stored = add_entry();
    }
    *stored = *entry;
    stored->serial = ++table.serial;
    if (entry->state == OVN_BACKEND_IN_USE) {
        *stored = table.items[--table.count];
    }
    pthread_mutex_unlock(&table.lock);
    if (changed) {
        ovn_network_changed(entry->network);
    }
    return changed;
}

struct ovn_withdrawal *ovn_withdrawals_list(struct arena *arena, size_t *count)
{
    lock_table();
    struct ovn_withdrawal *copies = arena_alloc(arena, (table.count + 1) * sizeof *copies);
    for (*count = 0; *count < table.count; ++*count) {
        copies[*count] = table.items[*count];
    }
    pthread_mutex_unlock(&table.lock);
    return copies;
}

enum ovn_backend_state ovn_backend_state(int64_t network, const char *address)
{
    lock_table();
    const struct ovn_withdrawal *stored = find_entry(network, address);
    const enum ovn_backend_state state = stored != NULL ? stored->state : OVN_BACKEND_IN_USE;
    pthread_mutex_unlock(&table.lock);
    return state;
}

json_t *ovn_withdrawn_addresses(int64_t network)
{
    json_t *states = json_object();
    lock_table();
    for (size_t i = 0; i < table.count; i++) {
        if (table.items[i].network == network) {
            json_object_set_new(states, table.items[i].address, json_integer(table.items[i].state));
        }
    }
    pthread_mutex_unlock(&table.lock);
    return states;
}

/* The entries of this term are newer, and stay. */
static void inherit_option(int64_t network, const char *option)
{
    char *copy = xstrdup(option), *rest = NULL;
    for (char *state = strtok_r(copy, ",", &rest); state != NULL; state = strtok_r(NULL, ",", &rest)) {
        const char *address = strsep(&state, "=");
        int64_t number = 0;
        if (state != NULL && parse_i64(state, OVN_BACKEND_DRAINING, OVN_BACKEND_AWAITED, &number) == 0 &&
            strlen(address) < SUBNET_TEXT_MAX && find_entry(network, address) == NULL) {
            struct ovn_withdrawal *entry = add_entry();
            *entry = (struct ovn_withdrawal){
                .network = network, .state = (enum ovn_backend_state)number, .serial = ++table.serial};
            snprintf(entry->address, sizeof entry->address, "%s", address);
        }
    }
    free(copy);
}

void ovn_withdrawals_inherit(int64_t network, json_t *balancers)
{
    char key[ID_BYTES];
    const char *uuid = NULL;
    json_t *row = NULL;
    snprintf(key, sizeof key, "%lld", (long long)network);
    lock_table();
    const size_t before = table.count;
    table.inherited = table.inherited != NULL ? table.inherited : json_object();
    if (json_object_get(table.inherited, key) == NULL) {
        json_object_set_new(table.inherited, key, json_true());
        json_object_foreach(balancers, uuid, row)
        {
            const char *option = ovsdb_map_get(json_object_get(row, "options"), OVN_OPTION_WITHDRAWN);
            inherit_option(network, option != NULL ? option : "");
        }
    }
    const bool added = table.count > before;
    pthread_mutex_unlock(&table.lock);
    if (added && on_inherited != NULL) {
        on_inherited();
    }
}

void ovn_withdrawals_watch(void (*inherited)(void))
{
    on_inherited = inherited;
}

static int await_number(struct ovsdb *db, struct error *err)
{
    json_t *results = NULL;
    json_t *operations = json_pack("[oo]", ovsdb_mutate("NB_Global", NULL, "nb_cfg", "+=", json_integer(1)),
                                   ovsdb_select("NB_Global", NULL, "nb_cfg"));
    if (ovsdb_transact(db, operations, &results, err) != STATUS_OK) {
        return (int)err->code;
    }
    const json_int_t number = json_integer_value(json_object_get(json_array_get(ovsdb_rows(results, 1), 0), "nb_cfg"));
    json_decref(results);
    json_t *behind = json_pack("[[ssI]]", "hv_cfg", "<", number);
    const int status = ovsdb_transact(
        db, json_pack("[o]", ovsdb_wait("NB_Global", behind, "hv_cfg", json_array(), HOSTS_MS)), NULL, err);
    return status == STATUS_ABORTED
               ? error_set(err, STATUS_DEADLINE_EXCEEDED, "Not every chassis of OVN has applied the change in time")
               : status;
}

int ovn_await_hosts(struct error *err)
{
    struct arena arena;
    struct ovsdb *db = NULL;
    arena_init(&arena);
    struct ovsdb_target target = ovn_northbound(&arena);
    target.request_ms = (int64_t)2 * HOSTS_MS;
    const int status = ovsdb_connect(&target, &db, err) == STATUS_OK ? await_number(db, err) : (int)err->code;
    ovsdb_close(db);
    arena_clear(&arena);
    return status;
}
