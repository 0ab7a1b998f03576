/* Networks and membership; see networks_member.h. */
#include "networks_member.h"

#include "server/services/networks/delivery/catch_up.h"
#include "networks.h"
#include "server/services/networks/delivery/overlay.h"
#include "server/services/networks/delivery/rules.h"
#include "server/core/base/settings.h"
#include "server/cluster/members.h"
#include "server/model/networks/member_keys.h"
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum { SYNC_CALL_MS = 5 * 60 * 1000, SYNC_PAUSE_S = 2, SYNC_TRIES_MAX = 1800 };

typedef Covey__Internal__V1__NetworkSpec NetworkSpec;

int networks_read_specs(struct sql *sql, int64_t member, NetworkSpec ***out, size_t *count, struct arena *arena, struct error *err)
{
    struct phased_row *rows = arena_alloc(arena, NETWORKS_MAX * sizeof *rows);
    int64_t project = 0;
    int status = network_owner(sql, HOST_NETWORKS_PROJECT, &project, err);
    *count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id, name, type FROM networks WHERE state = 1 AND project_id = ?1 AND type <> ?2 ORDER BY name", "ii", project, (int64_t)NETWORK_OVN);
    while (status == STATUS_OK && sql_next(s)) {
        if (*count == NETWORKS_MAX) {
            status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "The cluster has more than %d networks", NETWORKS_MAX);
            break;
        }
        rows[(*count)++] = (struct phased_row){.id = sql_int(s, 0), .name = arena_strdup(arena, sql_text(s, 1)), .type_id = sql_int(s, 2)};
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    status = status == STATUS_OK ? done : status;
    *out = arena_alloc(arena, (*count + 1) * sizeof **out);
    for (size_t i = 0; i < *count && status == STATUS_OK; i++) {
        struct settings config = {0};
        status = phased_load_config(sql, &network_kind, rows[i].id, 0, &config, arena, err);
        status = status == STATUS_OK && member != 0 ? phased_load_config(sql, &network_kind, rows[i].id, member, &config, arena, err) : status;
        (*out)[i] = network_spec(&rows[i], &config, arena);
    }
    return status;
}

static const NetworkSpec *spec_find(NetworkSpec *const *specs, size_t count, const char *name)
{
    for (size_t i = 0; i < count; i++) {
        if (strcmp(specs[i]->name, name) == 0) {
            return specs[i];
        }
    }
    return NULL;
}

static int check_one(const NetworkSpec *ours, const NetworkSpec *theirs, struct error *err)
{
    struct arena arena;
    struct settings our_config = {0}, their_config = {0};
    if (strcmp(ours->type, theirs->type) != 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Mismatching type for network \"%s\" in project \"default\"", ours->name);
    }
    arena_init(&arena);
    settings_from_map(&our_config, ours->config, ours->n_config, &arena);
    settings_from_map(&their_config, theirs->config, theirs->n_config, &arena);
    int status = phased_same_config(&network_kind, arena_printf(&arena, "network \"%s\" in project \"default\"", ours->name), &our_config, &their_config, err);
    arena_clear(&arena);
    return status;
}

int networks_check_joiner(NetworkSpec *const *ours, size_t our_count, NetworkSpec *const *theirs, size_t their_count, struct error *err)
{
    int status = STATUS_OK;
    for (size_t i = 0; i < our_count && status == STATUS_OK; i++) {
        const NetworkSpec *have = spec_find(theirs, their_count, ours[i]->name);
        status = have != NULL ? check_one(ours[i], have, err) : STATUS_OK;
    }
    return status;
}

NetworkSpec **networks_for_joiner(NetworkSpec *const *ours, size_t count, Covey__V1__MemberConfigKey *const *given, size_t given_count, struct arena *arena)
{
    NetworkSpec **specs = arena_alloc(arena, (count + 1) * sizeof *specs);
    for (size_t i = 0; i < count; i++) {
        struct settings config = {0};
        settings_from_map(&config, ours[i]->config, ours[i]->n_config, arena);
        for (size_t k = 0; k < given_count; k++) {
            if (strcmp(given[k]->entity, "network") != 0 || strcmp(given[k]->name, ours[i]->name) != 0) {
                continue;
            }
            if (network_key_member(given[k]->key) || (network_key_overridable(given[k]->key) && !str_empty(given[k]->value))) {
                settings_set(&config, given[k]->key, given[k]->value, arena);
            } else {
                log_warn("join.member_config", "network=%s key=%.100s text=\"not a member-specific key: ignored\"", ours[i]->name, given[k]->key);
            }
        }
        specs[i] = arena_alloc(arena, sizeof *specs[i]);
        *specs[i] = *ours[i];
        specs[i]->config = settings_to_map(&config, &covey__internal__v1__network_spec__config_entry__descriptor, &specs[i]->n_config, arena);
    }
    return specs;
}

int networks_complete_join(struct sql *sql, int64_t member, NetworkSpec *const *specs, size_t count, struct error *err)
{
    int64_t project = 0;
    int status = network_owner(sql, HOST_NETWORKS_PROJECT, &project, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        int64_t network = 0;
        status = sql_get_int(sql, &network, err, "SELECT id FROM networks WHERE project_id = ?2 AND name = ?1 AND type <> ?3", "sii", specs[i]->name, project,
                             (int64_t)NETWORK_OVN);
        if (status == STATUS_NOT_FOUND) { /* deleted while the join was under way: the joiner's sync removes it there */
            *err = (struct error)ERROR_INIT;
            status = STATUS_OK;
            continue;
        }
        status = status == STATUS_OK ? sql_exec(sql, err,
                                           "INSERT INTO networks_nodes (network_id, node_id, state) VALUES (?1, ?2, 1) ON CONFLICT DO UPDATE SET state = 1", "ii", network, member)
                                     : status;
        for (size_t k = 0; k < specs[i]->n_config && status == STATUS_OK; k++) {
            int64_t inherited = 0;
            if (network_key_overridable(specs[i]->config[k]->key)) {
                status = sql_get_int(sql, &inherited, err, "SELECT count(*) FROM networks_config WHERE network_id = ?1 AND node_id IS NULL AND key = ?2 AND value = ?3",
                                     "iss", network, specs[i]->config[k]->key, specs[i]->config[k]->value);
            }
            if (status == STATUS_OK && inherited == 0 && network_key_per_member(specs[i]->config[k]->key)) {
                status = phased_store_key(sql, &network_kind, network, member, specs[i]->config[k]->key, specs[i]->config[k]->value, err);
            }
        }
        if (status == STATUS_OK && overlay_settle(sql, specs[i]->name, err) != STATUS_OK) {
            status = error_prefix(err, "Failed to join network \"%s\"", specs[i]->name);
        }
    }
    char *missing = NULL;
    if (status == STATUS_OK && sql_get_text(sql, &missing, ERROR_IGNORED,
                                   "SELECT name FROM networks WHERE state = 1 AND type <> ?2 AND id NOT IN (SELECT network_id FROM networks_nodes WHERE node_id = ?1)", "ii", member,
                                   (int64_t)NETWORK_OVN) == STATUS_OK) {
        status = error_set(err, STATUS_FAILED_PRECONDITION, "Joining member has no config for network %s", missing); /* made while the join was under way */
    }
    free(missing);
    return status;
}

/* ---- names on one member ---- */

struct defined {
    struct arena *arena;
    int64_t member;
    char **names;
    size_t count;
};

static int read_names(struct sql *sql, void *ud, struct error *err)
{
    struct defined *in = ud;
    int status = STATUS_OK;
    in->count = 0;
    in->names = arena_alloc(in->arena, NETWORKS_MAX * sizeof *in->names);
    struct sql_stmt *s = sql_query(sql, "SELECT name FROM networks JOIN networks_nodes ON network_id = networks.id WHERE node_id = ?1 ORDER BY name", "i", in->member);
    while (status == STATUS_OK && sql_next(s)) {
        if (in->count == NETWORKS_MAX) {
            status = error_set(err, STATUS_RESOURCE_EXHAUSTED, "The cluster has more than %d networks", NETWORKS_MAX);
            break;
        }
        in->names[in->count++] = arena_strdup(in->arena, sql_text(s, 0));
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

/* ---- sync: the leader's side ---- */

struct sync {
    struct arena *arena;
    uint64_t member;
    const char *name;
    int64_t known, state; /* whether there is such a network; its state on the member, -1 = not defined there */
    struct phased_row row;
    struct phased_task *tasks;
    size_t count;
};

static int read_one(struct sql *sql, void *ud, struct error *err)
{
    struct sync *in = ud;
    in->known = 0;
    in->state = -1;
    int status = phased_load_in(sql, &network_kind, HOST_NETWORKS_PROJECT, in->name, &in->row, in->arena, err);
    if (status == STATUS_NOT_FOUND || (status == STATUS_OK && in->row.type_id == NETWORK_OVN)) { /* A host has nothing of an OVN network. */
        *err = (struct error)ERROR_INIT;
        return STATUS_OK;
    }
    in->known = 1;
    status = status == STATUS_OK ? phased_tasks_load(sql, &network_kind, &in->row, PHASED_CREATED, &in->tasks, &in->count, in->arena, err) : status;
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        if (in->tasks[i].member == in->member) {
            in->state = PHASED_CREATED;
            in->tasks[0] = in->tasks[i];
        }
    }
    return status;
}

/* One network, in order with everything else that is done to it. */
int network_sync_one(uint64_t member, const char *name, struct arena *arena, struct error *err)
{
    struct sync in = {.arena = arena, .member = member, .name = name};
    int status = phased_lock(&network_kind, name, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = daemon_read(the_daemon, DB_LINEARIZABLE, read_one, &in, NULL, err);
    if (status == STATUS_OK && in.known == 0) {
        NetworkSpec gone = COVEY__INTERNAL__V1__NETWORK_SPEC__INIT;
        gone.name = (char *)name;
        status = network_call_agent(member, "RemoveNetwork", &gone.base, arena, err);
    } else if (status == STATUS_OK && in.state == PHASED_CREATED &&
               (status = network_apply_on_member(&in.tasks[0], arena, err)) == STATUS_OK) {
        status = overlay_deliver(member, name, true, err);
    }
    phased_unlock(&network_kind, name);
    return status;
}

int network_sync(struct rpc_call *call, const Covey__Internal__V1__SyncNetworksRequest *request,
        Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct defined defined = {.arena = arena, .member = (int64_t)request->member};
    Covey__Internal__V1__ListHostNetworksRequest list = COVEY__INTERNAL__V1__LIST_HOST_NETWORKS_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    const uint64_t begun = networks_sync_begin(request->member);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_names, &defined, NULL, err);
    status = status == STATUS_OK ? agent_call(the_daemon, request->member, "ListHostNetworks", &list.base, &answer, arena, 0, err) : status;
    const Covey__Internal__V1__HostNetworks *host = (const Covey__Internal__V1__HostNetworks *)answer;
    struct error first = ERROR_INIT;
    if (status == STATUS_OK) {
        rules_send_to_member(request->member, arena, &first);
    }
    for (size_t i = 0; status == STATUS_OK && i < defined.count + host->n_networks; i++) {
        struct sync in = {.arena = arena, .member = request->member, .name = i < defined.count ? defined.names[i] : host->networks[i - defined.count]->name};
        struct error one = ERROR_INIT;
        bool twice = false;
        for (size_t k = 0; k < defined.count && i >= defined.count && !twice; k++) {
            twice = strcmp(defined.names[k], in.name) == 0;
        }
        if (!twice && network_sync_one(in.member, in.name, arena, &one) != STATUS_OK) { /* the others all the same */
            log_warn("network.sync", "network=%s member=%llu error=\"%s\"", in.name, (unsigned long long)request->member, one.text);
            first = first.code == STATUS_OK ? one : first;
        }
    }
    if (status == STATUS_OK && first.code == STATUS_OK) {
        networks_sync_succeeded(request->member, begun);
    }
    return status != STATUS_OK ? status : first.code == STATUS_OK ? STATUS_OK : error_set(err, first.code, "%s", first.text);
}

/* ---- sync: the member's side ---- */

static struct {
    pthread_mutex_t lock; /* all of it */
    pthread_cond_t changed;
    bool running, again, stopping; /* again: this member is to be synchronized */
    uint64_t *others;              /* members that a change did not reach */
    size_t other_count;
    int64_t pause_ms; /* before the next attempt */
} syncing = {.lock = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER};

static int sync_now(struct daemon *daemon, uint64_t member, struct error *err)
{
    struct arena arena;
    ProtobufCMessage *response = NULL;
    Covey__Internal__V1__SyncNetworksRequest request = COVEY__INTERNAL__V1__SYNC_NETWORKS_REQUEST__INIT;
    struct rpc_options options = {.timeout_ms = SYNC_CALL_MS};
    request.member = member;
    struct rpc_channel *self = member_channel(daemon, daemon_id(daemon), err);
    if (self == NULL) {
        return err->code;
    }
    arena_init(&arena);
    int status = rpc_unary(self, "covey.internal.v1.Membership", "SyncNetworks", &request.base, &response, &arena, &options, err);
    rpc_channel_unref(self);
    arena_clear(&arena);
    return status;
}

/* For syncing.pause_ms, unless everything stops. */
static void pause_locked(void)
{
    struct timespec until;
    time_deadline(&until, syncing.pause_ms);
    while (syncing.pause_ms > 0 && !syncing.stopping && pthread_cond_clockwait(&syncing.changed, &syncing.lock, CLOCK_MONOTONIC, &until) == 0) {
    }
    syncing.pause_ms = 0;
}

static void add_other_locked(uint64_t member)
{
    for (size_t i = 0; i < syncing.other_count; i++) {
        if (syncing.others[i] == member) {
            return;
        }
    }
    syncing.others = xrealloc(syncing.others, (syncing.other_count + 1) * sizeof *syncing.others);
    syncing.others[syncing.other_count++] = member;
}

static bool is_member(uint64_t member)
{
    const struct view *view = view_get();
    const bool found = view_member_by_id(view, member) != NULL;
    view_unref(view);
    return found;
}

/* Whether it is done. Called with the lock, which is released meanwhile. */
static bool sync_unlocking(struct daemon *daemon, uint64_t member)
{
    struct error err = ERROR_INIT;
    pthread_mutex_unlock(&syncing.lock);
    const bool own = member == daemon_id(daemon);
    bool done = !own && !is_member(member);
    if (!done && (own || member_online(daemon, member))) {
        done = sync_now(daemon, member, &err) == STATUS_OK;
    }
    pthread_mutex_lock(&syncing.lock);
    if (err.code != STATUS_OK && !syncing.stopping) {
        log_info("network.sync", "member=%llu error=\"%s\"", (unsigned long long)member, err.text);
    }
    if (!done) {
        syncing.pause_ms = SYNC_PAUSE_S * 1000;
    }
    return done;
}

/* A member that stays away for longer than SYNC_TRIES_MAX rounds asks by itself when it attaches again. */
static void *sync_main(void *ud)
{
    pthread_mutex_lock(&syncing.lock);
    for (int tries = 0; (syncing.again || syncing.other_count > 0) && !syncing.stopping && tries < SYNC_TRIES_MAX; tries++) {
        pause_locked();
        if (syncing.again) {
            syncing.again = false;
            if (!sync_unlocking(ud, daemon_id(ud))) {
                syncing.again = true;
            }
        }
        uint64_t *others = syncing.others;
        const size_t count = syncing.other_count;
        syncing.others = NULL;
        syncing.other_count = 0;
        for (size_t i = 0; i < count && !syncing.stopping; i++) {
            if (!sync_unlocking(ud, others[i])) {
                add_other_locked(others[i]);
            }
        }
        free(others);
    }
    syncing.running = false;
    pthread_cond_broadcast(&syncing.changed);
    pthread_mutex_unlock(&syncing.lock);
    return NULL;
}

static void start_locked(struct daemon *daemon)
{
    bool start = !syncing.running && !syncing.stopping;
    syncing.running = syncing.running || start;
    if (start && background_start("network sync", sync_main, daemon) != 0) {
        syncing.running = false;
    }
}

void networks_sync_member(struct daemon *daemon, uint64_t member)
{
    pthread_mutex_lock(&syncing.lock);
    add_other_locked(member);
    start_locked(daemon);
    pthread_mutex_unlock(&syncing.lock);
}

void networks_sync(struct daemon *daemon)
{
    networks_sync_within(daemon, 0);
}

void networks_sync_within(struct daemon *daemon, int64_t ms)
{
    uint32_t chance;
    random_bytes(&chance, sizeof chance);
    pthread_mutex_lock(&syncing.lock);
    syncing.again = true;
    syncing.pause_ms = ms > 0 ? chance % ms : 0;
    start_locked(daemon);
    pthread_mutex_unlock(&syncing.lock);
}

void networks_sync_stop(void)
{
    pthread_mutex_lock(&syncing.lock);
    syncing.stopping = true;
    pthread_cond_broadcast(&syncing.changed);
    while (syncing.running) { /* its call has ended with the servers */
        pthread_cond_wait(&syncing.changed, &syncing.lock);
    }
    pthread_mutex_unlock(&syncing.lock);
}
