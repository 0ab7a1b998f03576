/* The controller thread: what only the leader does by itself. It follows leadership, keeps the view equal to the database, writes transitions of liveness,
 * brings database roles to plan, forgets abandoned joins and expired tokens. An idle cluster writes nothing.
 *
 * One thread; membership_lock() serialises every change of who is a member or holds which role. */
#include "cluster.h"
#include "database_clients.h"
#include "server/model/sql_values.h"

#include "join_view.h"
#include "facts.h"
#include "noun.h"
#include "reachability.h"
#include "upgrade.h"
#include "server/core/operations/tokens.h"
#include "server/core/base/keys.h"
#include "server/core/base/state.h"
#include "server/core/base/view_roles.h"
#include "server/core/events/events.h"
#include "server/core/operations/operations.h"
#include "server/core/scheduler/scheduler.h"
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/utsname.h>

enum { STALE_ENTRY_KEEP_MS = 60000, STALE_ENTRIES_MAX = 64 };
enum { TICK_MS = 1000, ROLE_CHANGES_MAX = 16, ROLE_RETRY_MS = 5000 };
enum { PENDING_UNSTORED_MS = 1000 }; /* the steps of a join are stored with its last one, or at the first tick after this time */

static struct {
    struct daemon *daemon;
    pthread_t thread;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    bool started, stop, wake, dirty, yield, tick;
    bool serving; /* leads and may do more than keep the cluster together: is not blocked (docs/design/upgrade.md) */
    uint64_t led_term; /* term in which this member took over, 0 = not leading */
    uint64_t revision; /* of the last view made here */
    uint64_t roles_term; /* of that view, 0 = none */
    int64_t roles_position; /* at which its principals were read */
    _Atomic int64_t store_after_ms; /* when the view is to be stored, if it has pending joins that are not; else 0. Written with `refresh`. */
    pthread_mutex_t membership;
    uint64_t unpromoted; /* the member whose promotion to voter has failed last, or 0. With `membership`. */
    pthread_mutex_t refresh;
} controller = {.lock = PTHREAD_MUTEX_INITIALIZER, .membership = PTHREAD_MUTEX_INITIALIZER, .refresh = PTHREAD_MUTEX_INITIALIZER};

void membership_lock(void)
{
    pthread_mutex_lock(&controller.membership);
}

void membership_unlock(void)
{
    pthread_mutex_unlock(&controller.membership);
}

void controller_wake(bool view_dirty)
{
    pthread_mutex_lock(&controller.lock);
    controller.wake = true;
    controller.dirty = controller.dirty || view_dirty;
    pthread_cond_signal(&controller.changed);
    pthread_mutex_unlock(&controller.lock);
}

void controller_tick_now(void)
{
    pthread_mutex_lock(&controller.lock);
    controller.wake = controller.tick = true;
    pthread_cond_signal(&controller.changed);
    pthread_mutex_unlock(&controller.lock);
}

void controller_yield(void)
{
    pthread_mutex_lock(&controller.lock);
    controller.yield = true;
    pthread_cond_signal(&controller.changed);
    pthread_mutex_unlock(&controller.lock);
}

/* ---- the view ---- */

struct build {
    struct daemon *daemon;
    struct arena arena;
    const struct view *base; /* the current view; `view` borrows from it */
    Covey__Internal__V1__View *view;
    int64_t roles_position;
};

/* With `refresh`. */
static int build_view(struct sql *sql, void *ud, struct error *err)
{
    struct build *build = ud;
    if (view_build(sql, build->daemon, &build->arena, &build->view, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (build->view->schema_applied < VIEW_ACCESS_SCHEMA) {
        build->roles_position = VIEW_ROLES_NO_POSITION;
        return STATUS_OK;
    }
    const Covey__Internal__V1__View *last = build->base->message, *next = build->view;
    const bool continues = last->epoch == next->epoch && last->term == next->term && last->term == controller.roles_term &&
                           last->revision == controller.revision && last->schema_applied == next->schema_applied;
    const struct view_roles_base base = {last, continues ? controller.roles_position : VIEW_ROLES_NO_POSITION};
    return view_roles_read(sql, &base, &build->arena, build->view, &build->roles_position, err);
}

/* With `refresh`. */
static bool is_current(struct build *build)
{
    const struct view *view = view_get();
    Covey__Internal__V1__View current = *view->message, built = *build->view;
    built.revision = controller.revision;
    view_roles_difference(&current, build->view, &built, &build->arena);
    current.n_principals = 0;
    bool same = codec_equal(&current.base, &built.base);
    view_unref(view);
    return same;
}

static bool adds_only_pending(const Covey__Internal__V1__View *built)
{
    const struct view *view = view_get();
    bool pending = join_view_is_only_pending(view->message, built);
    view_unref(view);
    return pending;
}

static bool is_store_due(void)
{
    return controller.store_after_ms != 0 && time_mono_ms() >= controller.store_after_ms;
}

/* With `refresh`. A restarted member needs no pending joiner to find its cluster, and learns of it with its next view. */
static void store_view(struct daemon *daemon, bool may_wait)
{
    if (!may_wait || is_store_due()) {
        controller.store_after_ms = 0;
        view_persist(daemon);
    } else if (controller.store_after_ms == 0) {
        controller.store_after_ms = time_mono_ms() + PENDING_UNSTORED_MS;
    }
}

/* With `refresh`. */
static uint64_t refresh_view(struct daemon *daemon)
{
    struct build build = {.daemon = daemon, .base = view_get()};
    arena_init(&build.arena);
    struct error err = ERROR_INIT;
    uint64_t made = 0;
    bool built = daemon_leads(daemon) && daemon_read(daemon, DB_LOCAL, build_view, &build, NULL, &err) == STATUS_OK;
    if (built) {
        controller.roles_term = build.view->term;
        controller.roles_position = build.roles_position;
    }
    if (built && is_current(&build)) { /* all members would take it in for nothing */
        made = controller.revision;
        store_view(daemon, controller.store_after_ms != 0); /* Raft's servers are written with it, and may have changed alone */
    } else if (built) {
        build.view->revision = made = ++controller.revision;
        log_debug("view.made", "revision=%" PRIu64 " members=%zu certificates=%zu", made, build.view->n_members, build.view->n_certificates);
        bool pending = adds_only_pending(build.view);
        view_install_after(daemon, build.base, build.view);
        certificate_lead(daemon); /* before the others: they may ask this member for it */
        attach_view_changed();
        store_view(daemon, pending);
    } else if (err.code != STATUS_OK && !err.not_leader) {
        log_warn("controller.view", "error=\"%s\"", err.text);
        pthread_mutex_lock(&controller.lock);
        controller.dirty = true; /* tried again at the next tick */
        pthread_mutex_unlock(&controller.lock);
    }
    arena_clear(&build.arena);
    view_unref(build.base);
    return made;
}

uint64_t controller_refresh_view(struct daemon *daemon)
{
    uint64_t made = 0;
    pthread_mutex_lock(&controller.refresh); /* so that an older reading never overtakes a newer one */
    /* A join must not replace the database until the view is installed: its term could supersede the cluster's. */
    if (state_enter_db(ERROR_IGNORED) != NULL) {
        made = refresh_view(daemon);
        state_leave_db();
    }
    pthread_mutex_unlock(&controller.refresh);
    return made;
}

void view_propagate(struct daemon *daemon)
{
    uint64_t revision = controller_refresh_view(daemon);
    if (revision != 0) {
        attach_wait_view(revision, VIEW_PROPAGATION_MS);
    }
}

int view_propagated(struct rpc_call *call, void *work, const struct db_written *written, ProtobufCMessage **response, struct error *err)
{
    view_propagate(the_daemon);
    return STATUS_OK;
}

/* ---- roles ---- */

struct domain_row {
    uint64_t id;
    int64_t domain, state;
    bool is_client;
};
enum { PLANNED_MEMBERS_MAX = 1024 };
struct domain_rows {
    struct domain_row rows[PLANNED_MEMBERS_MAX];
    size_t count;
};

static int read_domains(struct sql *sql, void *ud, struct error *err)
{
    struct domain_rows *rows = ud;
    rows->count = 0;
    struct sql_stmt *s = sql_query(sql, "SELECT id, coalesce(failure_domain_id, 0), state,"
                                        " id IN (SELECT node_id FROM nodes_roles WHERE role = " SQL_ROLE_DATABASE_CLIENT ") FROM nodes ORDER BY id", "");
    bool more = false;
    while (!more && sql_next(s)) {
        more = rows->count == PLANNED_MEMBERS_MAX;
        if (!more) {
            rows->rows[rows->count++] = (struct domain_row){(uint64_t)sql_int(s, 0), sql_int(s, 1), sql_int(s, 2), sql_int(s, 3) != 0};
        }
    }
    int status = sql_done(s, err);
    return status == STATUS_OK && more ? error_set(err, STATUS_RESOURCE_EXHAUSTED, "more than %d members", PLANNED_MEMBERS_MAX) : status;
}

struct assign {
    uint64_t id;
    enum raft_node_role role;
};

static int assign_role(struct raft_node *raft, void *ud, struct error *err)
{
    struct assign *assign = ud;
    return raft_node_assign(raft, assign->id, assign->role, err);
}

static int add_spare(struct raft_node *raft, void *ud, struct error *err)
{
    return raft_node_add(raft, *(uint64_t *)ud, err);
}

static int remove_server(struct raft_node *raft, void *ud, struct error *err)
{
    return raft_node_remove(raft, *(uint64_t *)ud, err);
}

/* Whether an entry has been without a member for STALE_ENTRY_KEEP_MS: until then `remove-raft-node` decides, or the removal that is under way. */
static bool long_unknown(uint64_t id)
{
    static struct { uint64_t id; int64_t since_ms; } seen[STALE_ENTRIES_MAX];
    static size_t next;
    int64_t now = time_mono_ms();
    for (size_t i = 0; i < STALE_ENTRIES_MAX; i++) {
        if (seen[i].id == id) {
            return now - seen[i].since_ms >= STALE_ENTRY_KEEP_MS;
        }
    }
    seen[next].id = id; /* ids are never reused */
    seen[next].since_ms = now;
    next = (next + 1) % STALE_ENTRIES_MAX;
    return false;
}

static bool has_row(const struct domain_rows *rows, uint64_t id)
{
    for (size_t i = 0; i < rows->count; i++) {
        if (rows->rows[i].id == id) {
            return true;
        }
    }
    return false;
}

/* Members without a Raft entry become spares, entries without a member go (spec/cluster.md 5.6). */
static int reconcile_servers(struct daemon *daemon, const struct domain_rows *rows, struct error *err)
{
    struct raft_node_server servers[PLANNED_MEMBERS_MAX];
    size_t count = state_raft_servers(servers, sizeof servers / sizeof *servers);
    int status = STATUS_OK;
    for (size_t i = 0; i < rows->count && status == STATUS_OK; i++) {
        uint64_t id = rows->rows[i].id;
        if (rows->rows[i].state != 1 && state_raft_role(id) < 0 && member_online(daemon, id) && attach_heard(id)) { /* after a recovery the others may be dead */
            log_info("roles.add", "member=%" PRIu64, id);
            status = state_with_raft(daemon, add_spare, &id, err);
        }
    }
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        if (!has_row(rows, servers[i].id) && servers[i].id != daemon_id(daemon) && long_unknown(servers[i].id)) {
            log_info("roles.remove", "member=%" PRIu64, servers[i].id);
            status = state_with_raft(daemon, remove_server, &servers[i].id, err);
        }
    }
    return status;
}

/* Whether the member keeps its role. One that the leader cannot reach receives no entries. */
static bool is_present(struct daemon *daemon, uint64_t id)
{
    return member_online(daemon, id) && !attach_member_stopping(id) && !member_unreachable(id);
}

static bool can_take_role(uint64_t id)
{
    return attach_member_ready(id) && !member_missed_probe(id);
}

static bool has_one_voter(void)
{
    struct raft_node_server servers[PLANNED_MEMBERS_MAX];
    size_t count = state_raft_servers(servers, sizeof servers / sizeof *servers), voters = 0;
    for (size_t i = 0; i < count; i++) {
        voters += servers[i].role == RAFT_NODE_VOTER;
    }
    return voters == 1;
}

/* The member `passed_over` (0 = none) gets no higher role. */
static struct role_change next_change(struct daemon *daemon, const struct domain_rows *rows, uint64_t passed_over)
{
    struct role_member members[PLANNED_MEMBERS_MAX];
    size_t count = 0;
    for (size_t i = 0; i < rows->count; i++) {
        int role = state_raft_role(rows->rows[i].id);
        if (role >= 0) {
            members[count++] = (struct role_member){
                .id = rows->rows[i].id,
                .role = (enum member_role)role,
                .online = rows->rows[i].state != 1 && is_present(daemon, rows->rows[i].id),
                .ready = rows->rows[i].id != passed_over && can_take_role(rows->rows[i].id),
                .leader = rows->rows[i].id == daemon_id(daemon),
                .domain = rows->rows[i].domain,
                .is_client = rows->rows[i].is_client,
            };
        }
    }
    /* An entry whose member is gone still counts for the majority, until it is removed: with it out of the plan, three voters of which one is such an entry
     * would look like two members, and taking the vote of one of those would leave no majority. */
    struct raft_node_server servers[PLANNED_MEMBERS_MAX];
    size_t server_count = state_raft_servers(servers, sizeof servers / sizeof *servers);
    for (size_t i = 0; i < server_count && count < PLANNED_MEMBERS_MAX; i++) {
        if (!has_row(rows, servers[i].id)) {
            members[count++] = (struct role_member){.id = servers[i].id, .role = (enum member_role)state_raft_role(servers[i].id)};
        }
    }
    return roles_plan_with_clients(members, count, (unsigned)config_int("cluster.max_voters"), (unsigned)config_int("cluster.max_standby"));
}

/* The way from one voter to three leads through two, so the first step needs evidence that the second will succeed: both candidates can be reached, and one
 * that has failed before goes first. */
static struct role_change next_safe_change(struct daemon *daemon, const struct domain_rows *rows, uint64_t passed_over)
{
    struct role_change change = next_change(daemon, rows, passed_over);
    if (change.id == 0 || change.role != ROLE_VOTER || !has_one_voter()) {
        return change;
    }
    reachability_refresh();
    change = next_change(daemon, rows, passed_over);
    const uint64_t doubtful = controller.unpromoted;
    if (change.id != 0 && change.role == ROLE_VOTER && doubtful != passed_over && has_row(rows, doubtful) && state_raft_role(doubtful) > (int)ROLE_VOTER &&
        can_take_role(doubtful) && !member_is_database_client(doubtful)) {
        change.id = doubtful;
    }
    return change;
}

bool controller_awaits_candidate(struct daemon *daemon, enum member_role role)
{
    const struct view *view = view_get();
    bool found = false;
    for (size_t i = 0; i < view->message->n_members && !found; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        found = member->state != 1 && !member->database_client && state_raft_role(member->id) > (int)role && is_present(daemon, member->id) && !can_take_role(member->id);
    }
    view_unref(view);
    return found;
}

int controller_rebalance(struct daemon *daemon, struct error *err)
{
    static const enum raft_node_role raft_role[] = {[ROLE_VOTER] = RAFT_NODE_VOTER, [ROLE_STANDBY] = RAFT_NODE_STANDBY, [ROLE_SPARE] = RAFT_NODE_SPARE};
    struct domain_rows *rows = xcalloc(1, sizeof *rows);
    int status = daemon_read(daemon, DB_LOCAL, read_domains, rows, NULL, err);
    if (status == STATUS_OK) {
        status = reconcile_servers(daemon, rows, err);
    }
    uint64_t passed_over = 0;
    struct error failed = ERROR_INIT;
    for (unsigned i = 0; i < ROLE_CHANGES_MAX && status == STATUS_OK && daemon_leads(daemon); i++) {
        struct role_change change = next_safe_change(daemon, rows, passed_over);
        if (change.id == 0) {
            break;
        }
        if (change.id == daemon_id(daemon)) {
            controller_yield();
            break;
        }
        log_info("roles.assign", "member=%" PRIu64 " role=%s", change.id,
            change.role == ROLE_VOTER ? "voter" : change.role == ROLE_STANDBY ? "stand-by" : "spare");
        struct assign assign = {change.id, raft_role[change.role]};
        status = state_with_raft(daemon, assign_role, &assign, err);
        if (status != STATUS_OK && !err->not_leader && change.role == ROLE_VOTER && passed_over == 0) {
            controller.unpromoted = passed_over = change.id; /* another member takes the vote, or a second voter gives up its own */
            failed = *err;
            status = STATUS_OK;
            continue;
        }
        for (unsigned seen = 0, n = 0; status == STATUS_OK && state_raft_role(change.id) != (int)change.role && n < 50; n++) {
            seen = state_wait_change(seen, 20); /* the status callback follows the change */
        }
    }
    free(rows);
    if (status == STATUS_OK && passed_over != 0) {
        *err = failed;
        return (int)err->code;
    }
    return status;
}

/* ---- sweeps ---- */

static void sweep(void)
{
    joins_sweep(the_daemon);
    struct error err = ERROR_INIT;
    if (tokens_sweep(the_daemon, &err) != STATUS_OK) {
        scheduler_fail(&err);
    }
}

/* ---- digests ---- */

static int has_member(struct sql *sql, void *ud, struct error *err)
{
    return sql_get_int(sql, ud, err, "SELECT count(*) FROM nodes", "");
}

static int digest_round(struct db *db, void *ud, struct error *err)
{
    return db_digest_round(db, ud, err);
}

/* Now and then, but only when something was written since: an idle cluster writes nothing. */
static void check_digest(void)
{
    static uint64_t last;
    struct daemon *daemon = the_daemon;
    uint64_t revision = 0;
    struct error err = ERROR_INIT;
    int64_t ignored = 0;
    if (daemon_read(daemon, DB_LOCAL, has_member, &ignored, &revision, &err) != STATUS_OK ||
        (revision != last && state_with_db(daemon, digest_round, &last, &err) != STATUS_OK)) {
        log_warn("digest", "error=\"%s\"", err.text);
        scheduler_fail(&err);
    }
}

static bool is_digest_due(int64_t elapsed_ms)
{
    return elapsed_ms >= (int64_t)DB_DIGEST_INTERVAL_S * 1000 && daemon_clustered(the_daemon);
}

/* ---- first start ---- */

static int ensure_first_member(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct daemon *daemon = ud;
    int64_t count = 0;
    struct level_claim claim = upgrade_claim();
    struct utsname host;
    int status = sql_get_int(sql, &count, err, "SELECT count(*) FROM nodes", "");
    if (status != STATUS_OK || count > 0) {
        return status;
    }
    uname(&host);
    int architecture = architecture_id(host.machine);
    if (architecture == 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Unknown architecture \"%s\"", host.machine);
    }
    status = sql_exec(sql, err,
        "INSERT INTO nodes (id, name, address, schema, api_extensions, schema_floor, api_floor, arch, fingerprint, created_at)"
        " VALUES (1, 'none', '0.0.0.0', ?1, ?2, ?3, ?4, ?5, ?6, ?7)", "iiiiisi",
        claim.level.schema, claim.level.api, claim.floor.schema, claim.floor.api, (int64_t)architecture, daemon->server.fingerprint, time_unix_ns());
    return status != STATUS_OK ? status : sql_exec(sql, err, "INSERT INTO nodes_cluster_groups (node_id, group_id) VALUES (1, 1)", "");
}

/* ---- the thread ---- */

static int allow_all_steps(struct db *db, void *ud, struct error *err)
{
    db_schema_allow(db, db_schema_version());
    return STATUS_OK;
}

/* Operations run on a leader that serves; a blocked one keeps the members together and nothing else. */
static void follow_serving(struct daemon *daemon)
{
    struct error err = ERROR_INIT;
    bool leads = controller.led_term != 0;
    enum upgrade_state state = leads ? upgrade_judge(daemon, &err) : UPGRADE_UNKNOWN;
    bool serving = state == UPGRADE_SERVE;
    if (serving != controller.serving) {
        controller.serving = serving;
        operations_lead(serving);
    }
    if (leads && state == UPGRADE_BLOCKED) {
        upgrade_yield(daemon);
    }
}

/* Takes over or lets go; true while leading. */
static bool follow_leadership(struct daemon *daemon)
{
    uint64_t term = daemon_leading_term(daemon);
    bool leads = term != 0;
    if (controller.led_term != 0 && term != controller.led_term) {
        log_info("leader.lost", "term=%" PRIu64, controller.led_term);
        controller.led_term = 0;
        follow_serving(daemon);
        attach_lead(daemon, false);
    }
    if (leads && controller.led_term == 0) {
        struct error err = ERROR_INIT;
        int64_t members = 0;
        int status = daemon_read(daemon, DB_LOCAL, has_member, &members, NULL, &err);
        if (status == STATUS_OK && members == 0) {
            state_with_db(daemon, allow_all_steps, NULL, ERROR_IGNORED); /* nobody else has to know them */
            status = daemon_write(daemon, NULL, ensure_first_member, daemon, NULL, NULL, NULL, &err);
        }
        for (size_t i = 0; nouns()[i] != NULL && status == STATUS_OK; i++) {
            status = nouns()[i]->lead != NULL ? nouns()[i]->lead(daemon, &err) : STATUS_OK;
        }
        if (status != STATUS_OK) {
            log_warn("leader.start", "error=\"%s\"", err.text);
            return false; /* tried again at the next tick */
        }
        log_info("leader.start", "term=%" PRIu64, term);
        controller.led_term = term;
        controller_refresh_view(daemon);
        upgrade_view_seen();
        attach_lead(daemon, true);
    }
    return controller.led_term != 0;
}

static void *controller_main(void *ud)
{
    struct daemon *daemon = ud;
    int64_t roles_after = 0, tick_after = 0, yield_after = 0;
    bool ticking = true;
    for (;;) {
        pthread_mutex_lock(&controller.lock);
        struct timespec ts;
        time_deadline(&ts, TICK_MS);
        while (!controller.wake && !controller.stop && !controller.yield) {
            if (!ticking) { /* who does not lead waits to be woken */
                pthread_cond_wait(&controller.changed, &controller.lock);
            } else if (pthread_cond_timedwait(&controller.changed, &controller.lock, &ts) != 0) {
                break;
            }
        }
        bool dirty = controller.dirty, stop = controller.stop, yield = controller.yield;
        tick_after = controller.tick ? 0 : tick_after;
        controller.wake = controller.dirty = controller.yield = controller.tick = false;
        pthread_mutex_unlock(&controller.lock);
        if (stop) {
            return NULL;
        }
        bool leads = follow_leadership(daemon);
        ticking = leads || daemon_leads(daemon);
        if (leads && yield && time_mono_ms() >= yield_after) {
            yield_after = time_mono_ms() + ROLE_RETRY_MS;
            leads = !handover_leadership(daemon);
        }
        if (!leads) {
            continue;
        }
        if (dirty || is_store_due()) {
            controller_refresh_view(daemon);
        }
        upgrade_record(daemon);
        address_record(daemon);
        follow_serving(daemon);
        int64_t now = time_mono_ms();
        if (now >= tick_after) {
            tick_after = now + TICK_MS;
            liveness_check(daemon);
            reachability_check();
            clocks_check(daemon);
            certificate_lead(daemon); /* again, should the disk have refused it */
        }
        for (size_t i = 0; nouns()[i] != NULL; i++) {
            if (nouns()[i]->tick != NULL) {
                nouns()[i]->tick(daemon, controller.serving);
            }
        }
        own_facts_tick();
        scheduler_tick(controller.led_term, controller.serving, now);
        if (controller.serving) {
            removal_round(daemon);
        }
        if (daemon_clustered(daemon) && now >= roles_after) {
            struct error err = ERROR_INIT;
            membership_lock();
            int status = controller_rebalance(daemon, &err);
            membership_unlock();
            roles_after = time_mono_ms() + (status == STATUS_OK ? TICK_MS : ROLE_RETRY_MS);
            if (status != STATUS_OK) {
                log_warn("roles", "error=\"%s\"", err.text);
            }
        }
    }
}

static void on_state_change(bool tables)
{
    /* Roles in the view come from Raft's configuration: a status change makes the view stale, too. */
    controller_wake(true);
    if (!tables) {
        attach_raft_changed();
    }
}

void controller_start(struct daemon *daemon)
{
    static const struct scheduler_job sweep_job = {.name = "tokens", .interval_ms = TOKEN_SWEEP_MS, .run = sweep};
    static const struct scheduler_job digest_job = {.name = "digest", .is_due = is_digest_due, .run = check_digest};
    scheduler_add(&sweep_job);
    scheduler_add(&digest_job);
    controller.daemon = daemon;
    pthread_condattr_t attr;
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&controller.changed, &attr);
    pthread_condattr_destroy(&attr);
    state_on_change(on_state_change);
    state_on_full(controller_yield);
    covey_assert(pthread_create(&controller.thread, NULL, controller_main, daemon) == 0);
    controller.started = true;
}

void controller_stop(void)
{
    if (!controller.started) {
        return;
    }
    pthread_mutex_lock(&controller.lock);
    controller.stop = true;
    pthread_cond_signal(&controller.changed);
    pthread_mutex_unlock(&controller.lock);
    pthread_join(controller.thread, NULL);
    controller.started = false;
}
