/* The daemon's database and place in the cluster, behind one mutex. A join exchanges the database while calls are served: users hold a count, the
 * exchange waits for them after db_stop() has answered them. Status arrives on the database's loop thread. */
#include "state.h"

#include "channels.h"
#include "keys.h"
#include "table_watch.h"
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    SERVERS_MAX = 1024,
    LEADERLESS_MS_MAX = 60 * 1000, /* a longer time without a leader is no election: what comes after it is a new beginning */
};

static struct {
    pthread_mutex_t lock;
    pthread_cond_t changed;
    struct db *db;
    unsigned users;
    uint64_t id;
    bool clustered;
    char name[128];
    /* from Raft */
    unsigned generation;
    bool leader;
    uint64_t leader_id, previous_leader, term;
    struct led_time led;
    struct raft_node_server *servers;
    size_t server_count;
    uint64_t digest_revision;
    char digest[65];
    void (*on_change)(bool tables);
    void (*on_full)(void);
    const struct state_listener *listener;
} state = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void state_init_once(void)
{
    pthread_condattr_t attr;
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&state.changed, &attr);
    pthread_condattr_destroy(&attr);
}
static pthread_once_t once = PTHREAD_ONCE_INIT;

static void lock(void)
{
    pthread_once(&once, state_init_once);
    pthread_mutex_lock(&state.lock);
}

static void unlock(void)
{
    pthread_mutex_unlock(&state.lock);
}

uint64_t daemon_id(struct daemon *daemon)
{
    lock();
    uint64_t id = state.id;
    unlock();
    return id;
}

bool daemon_clustered(struct daemon *daemon)
{
    lock();
    bool clustered = state.clustered;
    unlock();
    return clustered;
}

void daemon_name(struct daemon *daemon, char *out, size_t size)
{
    lock();
    snprintf(out, size, "%s", state.clustered ? state.name : daemon->hostname);
    unlock();
}

void daemon_location(struct daemon *daemon, char *out, size_t size)
{
    lock();
    snprintf(out, size, "%s", state.clustered ? state.name : "none");
    unlock();
}

void state_set_identity(struct daemon *daemon, uint64_t id, bool clustered, const char *name)
{
    lock();
    state.id = id;
    state.clustered = clustered;
    snprintf(state.name, sizeof state.name, "%s", name);
    state.generation++;
    pthread_cond_broadcast(&state.changed);
    unlock();
    daemon_changed();
}

int daemon_set_local_config(struct daemon *daemon, const char *key, const char *value, struct error *err)
{
    int status = local_config_set(daemon->local, key, value, err);
    daemon_changed();
    return status;
}

void state_poke(void)
{
    lock();
    state.generation++;
    pthread_cond_broadcast(&state.changed);
    unlock();
}

bool daemon_leads(struct daemon *daemon)
{
    lock();
    bool leads = state.db != NULL && state.leader;
    unlock();
    return leads;
}

uint64_t daemon_leader_id(struct daemon *daemon)
{
    lock();
    uint64_t id = state.leader_id;
    unlock();
    return id;
}

uint64_t daemon_leading_term(struct daemon *daemon)
{
    lock();
    uint64_t term = state.db != NULL && state.leader ? state.term : 0;
    unlock();
    return term;
}

uint64_t daemon_term(struct daemon *daemon)
{
    lock();
    uint64_t term = state.term;
    unlock();
    return term;
}

int state_raft_role(uint64_t id)
{
    static const int spec_role[] = {[RAFT_NODE_STANDBY] = 1, [RAFT_NODE_VOTER] = 0, [RAFT_NODE_SPARE] = 2};
    int role = -1;
    lock();
    for (size_t i = 0; i < state.server_count; i++) {
        if (state.servers[i].id == id) {
            role = spec_role[state.servers[i].role];
        }
    }
    unlock();
    return role;
}

size_t state_raft_servers(struct raft_node_server *out, size_t max)
{
    lock();
    size_t count = state.server_count < max ? state.server_count : max;
    if (count > 0) {
        memcpy(out, state.servers, count * sizeof *out);
    }
    unlock();
    return count;
}

unsigned state_wait_change(unsigned seen, int64_t ms)
{
    struct timespec until;
    time_deadline(&until, ms);
    lock();
    while (state.generation == seen && pthread_cond_timedwait(&state.changed, &state.lock, &until) == 0) {
    }
    seen = state.generation;
    unlock();
    return seen;
}

void state_digest(uint64_t *revision, char out[65])
{
    lock();
    *revision = state.digest_revision;
    memcpy(out, state.digest, sizeof state.digest);
    unlock();
}

void state_on_change(void (*fn)(bool tables))
{
    state.on_change = fn;
}

void state_listen(const struct state_listener *listener)
{
    state.listener = listener;
}

void state_on_full(void (*fn)(void))
{
    state.on_full = fn;
}

/* ---- callbacks of the database ---- */

/* Locked. */
static void note_leader(uint64_t leader_id)
{
    int64_t now = time_unix_ns();
    if (leader_id == 0 && state.leader_id != 0) {
        state.led.until_ns = now;
    } else if (leader_id != 0 && state.leader_id == 0) {
        bool anew = state.led.since_ns == 0 || now - state.led.until_ns > (int64_t)LEADERLESS_MS_MAX * 1000000;
        state.led = (struct led_time){anew ? now : state.led.since_ns, 0};
    }
    if (state.leader_id != 0 && state.leader_id != leader_id) {
        state.previous_leader = state.leader_id;
    }
    state.leader_id = leader_id;
}

uint64_t state_previous_leader(void)
{
    lock();
    uint64_t id = state.previous_leader;
    unlock();
    return id;
}

struct led_time state_led(void)
{
    lock();
    struct led_time led = state.led;
    unlock();
    return led;
}

void state_was_led(struct led_time led)
{
    lock();
    state.led = (struct led_time){led.since_ns, led.since_ns != 0 && led.until_ns == 0 ? time_unix_ns() : led.until_ns};
    unlock();
}

static void on_status(void *ud, const struct raft_node_status *status)
{
    size_t count = status->server_count < SERVERS_MAX ? status->server_count : SERVERS_MAX;
    lock();
    state.leader = status->leader;
    note_leader(status->leader_id);
    state.term = status->term;
    free(state.servers);
    state.servers = xcalloc(count + 1, sizeof *state.servers);
    if (count > 0) {
        memcpy(state.servers, status->servers, count * sizeof *state.servers);
    }
    state.server_count = count;
    state.generation++;
    pthread_cond_broadcast(&state.changed);
    unlock();
    if (state.on_change != NULL) {
        state.on_change(false);
    }
}

static void on_applied(void *ud, uint64_t revision, const char *const *tables, size_t count)
{
    static const char *const watched[] = {"nodes", "nodes_roles", "certificates", "certificates_projects", "logins", "projects", "config", "storage_pools", "cluster",
                                          "auth_groups", "auth_groups_permissions", "identities", "identities_auth_groups",
                                          "identity_provider_groups", "auth_groups_identity_provider_groups"};
    bool hit = count == 0;
    for (size_t i = 0; i < count && !hit; i++) {
        for (size_t j = 0; j < sizeof watched / sizeof *watched && !hit; j++) {
            hit = strcmp(tables[i], watched[j]) == 0;
        }
    }
    if (hit && state.on_change != NULL) {
        state.on_change(true);
    }
    table_watch_notify(tables, count);
}

static void on_leads(void *ud, bool leads, uint64_t term, uint64_t index)
{
    if (state.listener != NULL) {
        state.listener->leads(leads, term, index);
    }
}

static void on_told(void *ud, uint64_t revision, uint32_t place, const void *data, size_t len)
{
    if (state.listener != NULL) {
        state.listener->told(revision, place, data, len);
    }
}

static void on_settled(void *ud, uint64_t revision)
{
    if (state.listener != NULL) {
        state.listener->settled(revision);
    }
}

static void on_digest(void *ud, uint64_t revision, const char *digest)
{
    lock();
    state.digest_revision = revision;
    snprintf(state.digest, sizeof state.digest, "%s", digest);
    unlock();
}

static void on_lost(void *ud, const char *why)
{
    log_error("database.lost", "error=\"%s\" text=\"restarting, which rebuilds the database from the log\"", why);
    daemon_start_anew();
}

static void on_full(void *ud)
{
    if (state.on_full != NULL) {
        state.on_full();
    }
}

/* ---- the database ---- */

int state_open_database(struct daemon *daemon, struct error *err)
{
    lock();
    covey_assert(state.db == NULL); /* two Raft instances would write one log */
    unlock();
    if (daemon_clustered(daemon) && state_transport() == NULL && state_start_transport(daemon, err) != STATUS_OK) {
        return err->code;
    }
    char *dir = xasprintf("%s/database", daemon->dir);
    struct db_config config = {
        .dir = dir,
        .id = daemon_id(daemon),
        .alone = !daemon_clustered(daemon),
        .never_recovered = daemon_clustered(daemon) && state_own_epoch(daemon) == 1,
        .callbacks = {.ud = daemon, .status = on_status, .leads = on_leads, .told = on_told, .settled = on_settled, .applied = on_applied, .digest = on_digest, .send = transport__send, .queued = transport__queued,
                      .lost = on_lost, .full = on_full},
    };
    struct db *db = NULL;
    if (state.listener != NULL) {
        state.listener->open();
    }
    state_poke(); /* a joiner attaches to the leader while the log opens, which mostly waits for the kernel */
    int status = db_open(&config, &db, err);
    free(dir);
    if (status == STATUS_OK && (status = db_schema_check(db, err)) != STATUS_OK) {
        db_close(db);
    }
    if (status == STATUS_OK) {
        lock();
        state.db = db;
        state.generation++;
        pthread_cond_broadcast(&state.changed);
        unlock();
        if (state.on_change != NULL) { /* an only voter may lead before the database is here: nobody else tells the controller again */
            state.on_change(true);
        }
    }
    return status;
}

/* Locked. What the closed database said. */
static void forget_raft(void)
{
    state.leader = false;
    note_leader(0);
    state.server_count = 0;
    state.generation++;
    pthread_cond_broadcast(&state.changed);
}

void state_close_database(struct daemon *daemon)
{
    lock();
    struct db *db = state.db;
    state.db = NULL;
    unlock();
    if (db != NULL) {
        db_stop(db);
        lock();
        while (state.users > 0) {
            pthread_cond_wait(&state.changed, &state.lock);
        }
        forget_raft();
        unlock();
        db_close(db);
        on_leads(NULL, false, 0, 0);
    }
    lock();
    forget_raft(); /* its loop may have had a last word; the next database says nothing before something changes there */
    unlock();
    transport__stop();
    if (state.on_change != NULL) {
        state.on_change(false);
    }
}

struct db *state_enter_db(struct error *err)
{
    lock();
    struct db *db = state.db;
    if (db != NULL) {
        state.users++;
    }
    unlock();
    if (db == NULL) {
        error_set(err, STATUS_UNAVAILABLE, "LXD daemon setup in progress");
    }
    return db;
}

void state_leave_db(void)
{
    lock();
    if (--state.users == 0 && state.db == NULL) { /* only who closes it waits for that */
        pthread_cond_broadcast(&state.changed);
    }
    unlock();
}
