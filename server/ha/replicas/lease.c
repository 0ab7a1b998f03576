/* The leader's side of leases. A lease is granted after a linearizable read, so a deposed leader cannot grant one that
 * begins after its successor's election. The longest lease that a member may hold is stored before it is granted. The
 * end of the last lease that this leader has granted is kept only in memory. */
#include "failover.h"

#include "proto/rpc/refusal.h"
#include "server/core/base/keys.h"
#include "server/services/instances/move/live_rows.h"
#include "server/services/pools/rules.h"
#include "suspension.h"
#include <pthread.h>
#include <stdlib.h>
#include <uthash.h>

struct granted_lease {
    uint64_t member;
    int64_t until_ms;
    unsigned asking; /* calls that may still grant one */
    UT_hash_handle hh;
};

static struct {
    pthread_mutex_t lock; /* protects the rest */
    pthread_cond_t answered;
    struct granted_lease *all;
    uint64_t term; /* this member has led in this term since `since_ms` */
    int64_t since_ms;
} leases = {.lock = PTHREAD_MUTEX_INITIALIZER, .answered = PTHREAD_COND_INITIALIZER};

/* leases.lock held. */
static struct granted_lease *given_to(uint64_t member)
{
    struct granted_lease *given = NULL;
    HASH_FIND(hh, leases.all, &member, sizeof member, given);
    if (given == NULL) {
        given = xcalloc(1, sizeof *given);
        given->member = member;
        HASH_ADD(hh, leases.all, member, sizeof given->member, given);
    }
    return given;
}

/* leases.lock held. Returns a time that is not before this leader's election. */
static int64_t led_since(void)
{
    const uint64_t term = daemon_leading_term(the_daemon);
    if (term != leases.term || term == 0) {
        leases.term = term;
        leases.since_ms = time_mono_ms();
    }
    return leases.since_ms;
}

void leases_note_leadership(void)
{
    pthread_mutex_lock(&leases.lock);
    led_since();
    pthread_mutex_unlock(&leases.lock);
}

/* ---- renewing ---- */

struct renewal {
    const Covey__Internal__V1__RenewLeaseRequest *request;
    struct arena *arena;
    Covey__Internal__V1__RenewLeaseResponse *answer;
    struct online_members online;
    bool shutdown_changes;
    int64_t barred, longest_ms; /* longest_ms as it is stored; -1 = no row */
};

/* A member gets no lease while a failover or promotion takes it for dead, or a move has this metadata. */
#define FENCING_METADATA "'{\"fencing\":' || ?1 || '}'"

static int count_bars(struct sql *sql, int64_t member, int64_t *count, struct error *err)
{
    return sql_get_int(sql, count, err,
                       "SELECT count(*) FROM operations WHERE status < ?4 AND ((type IN (?2, ?5) AND node_id = ?1"
                       " AND metadata <> '" SOURCE_ONLINE_METADATA "') OR (type = ?3 AND metadata = " FENCING_METADATA
                       "))",
                       "iiiii", member, (int64_t)KIND_TAKEOVER, (int64_t)KIND_MIGRATE, (int64_t)OP_SUCCESS,
                       (int64_t)KIND_PROMOTE_REPLICA);
}

int lease_bar(struct sql *sql, const char *operation, uint64_t member, struct error *err)
{
    return sql_exec(sql, err,
                    "UPDATE operations SET metadata = CASE ?1 WHEN 0 THEN '' ELSE " FENCING_METADATA
                    " END WHERE uuid = ?2",
                    "is", (int64_t)member, operation);
}

/* The condition that a device names a shared pool whose volumes only one member at a time may use. */
#define REMOTE_DEVICE " c.key = 'pool' AND c.value IN (SELECT o.name FROM storage_pools o WHERE o." POOL_EXCLUSIVE ")"

/* The instances that need a lease: those that have or should have replicas, and those with a root or a volume in a
 * shared pool. Listing too many does no harm. */
#define REPLICATED                                                                                                     \
    "SELECT p.name, i.name FROM instances i JOIN projects p ON p.id = i.project_id WHERE i.node_id = ?1 AND ("         \
    "i.id IN (SELECT instance_id FROM instances_replicas) OR i.id IN (SELECT instance_id FROM instances_config"        \
    " WHERE key = '" REPLICA_MEMBERS "' AND value <> '0') OR i.id IN (SELECT ip.instance_id FROM instances_profiles"   \
    " ip JOIN profiles_config pc ON pc.profile_id = ip.profile_id WHERE pc.key = '" REPLICA_MEMBERS "'"                \
    " AND pc.value <> '0') OR i.storage_pool_id IN (SELECT o.id FROM storage_pools o WHERE o." POOL_REMOTE ")"         \
    " OR i.id IN (SELECT r.instance_id FROM instances_reserved_volumes r JOIN storage_volumes v"                       \
    " ON v.id = r.storage_volume_id JOIN storage_pools o ON o.id = v.storage_pool_id WHERE o." POOL_EXCLUSIVE ")"      \
    " OR i.id IN (SELECT d.instance_id FROM instances_devices d JOIN instances_devices_config c"                       \
    " ON c.instance_device_id = d.id WHERE" REMOTE_DEVICE ") OR i.id IN (SELECT ip.instance_id FROM"                   \
    " instances_profiles ip JOIN profiles_devices d ON d.profile_id = ip.profile_id JOIN profiles_devices_config c"    \
    " ON c.profile_device_id = d.id WHERE" REMOTE_DEVICE "))"

int lease_covers(struct sql *sql, const struct instance *instance, bool *covered, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, REPLICATED " AND i.id = ?2", "ii", (int64_t)instance->member, instance->id);
    *covered = sql_next(s);
    return sql_done(s, err);
}

static Covey__Internal__V1__ReplicatedInstance **add_instance(Covey__Internal__V1__ReplicatedInstance **list,
                                                              size_t *count, const char *project, const char *name,
                                                              struct arena *arena)
{
    Covey__Internal__V1__ReplicatedInstance *one = arena_alloc(arena, sizeof *one);
    covey__internal__v1__replicated_instance__init(one);
    one->project = arena_strdup(arena, project);
    one->name = arena_strdup(arena, name);
    list = arena_grow(arena, list, *count, sizeof(void *));
    list[(*count)++] = one;
    return list;
}

static int read_state(struct sql *sql, void *ud, struct error *err)
{
    struct renewal *in = ud;
    Covey__Internal__V1__RenewLeaseResponse *answer = in->answer;
    const int64_t member = (int64_t)in->request->member;
    answer->n_instances = answer->n_lost = 0;
    if (count_bars(sql, member, &in->barred, err) != STATUS_OK ||
        planned_shutdown_changes(sql, in->request, &in->online, &in->shutdown_changes, err) != STATUS_OK ||
        sql_get_int(sql, &in->longest_ms, err,
                    "SELECT coalesce((SELECT longest_ms FROM nodes_leases WHERE node_id = ?1), -1)", "i",
                    member) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s = sql_query(sql, REPLICATED, "i", member);
    while (sql_next(s)) {
        answer->instances =
            add_instance(answer->instances, &answer->n_instances, sql_text(s, 0), sql_text(s, 1), in->arena);
    }
    int status = sql_done(s, err);
    for (size_t i = 0; i < in->request->n_held && status == STATUS_OK; i++) {
        const Covey__Internal__V1__ReplicatedInstance *one = in->request->held[i];
        int64_t here = 0;
        status = sql_get_int(sql, &here, err,
                             "SELECT count(*) FROM instances i JOIN projects p ON p.id = i.project_id"
                             " WHERE i.node_id = ?1 AND p.name = ?2 AND i.name = ?3",
                             "iss", member, one->project, one->name);
        bool arrives = false;
        if (status == STATUS_OK && here == 0) {
            status = live_row_arrives(sql, in->request->member, one->project, one->name, &arrives, err);
        }
        if (arrives) { /* it stays under the lease, however long its live move takes */
            answer->instances =
                add_instance(answer->instances, &answer->n_instances, one->project, one->name, in->arena);
        } else if (here == 0) {
            answer->lost = add_instance(answer->lost, &answer->n_lost, one->project, one->name, in->arena);
        }
    }
    return status;
}

static int refuse_lease(struct error *err)
{
    return error_set(err, STATUS_FAILED_PRECONDITION,
                     "Replicated instances of this member are being started elsewhere");
}

static int write_longest(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct renewal *in = ud;
    const int64_t member = (int64_t)in->request->member;
    int64_t barred = 0;
    if (count_bars(sql, member, &barred, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (barred > 0) {
        return refuse_lease(err);
    }
    int status =
        sql_exec(sql, err, "UPDATE nodes_leases SET longest_ms = ?2 WHERE node_id = ?1", "ii", member, in->longest_ms);
    if (status != STATUS_OK || sql_changes(sql) != 0) {
        return status;
    }
    return sql_exec(sql, err, "INSERT INTO nodes_leases (node_id, longest_ms) VALUES (?1, ?2)", "ii", member,
                    in->longest_ms);
}

/* A failover that has begun may rely on the record of a shutdown. */
static int write_shutdown(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct renewal *in = ud;
    int64_t barred = 0;
    if (count_bars(sql, (int64_t)in->request->member, &barred, err) != STATUS_OK) {
        return (int)err->code;
    }
    return barred > 0 && in->request->stage == SHUTDOWN_NONE
               ? refuse_lease(err)
               : planned_shutdown_record(sql, in->request, &in->online, err);
}

int64_t healing_threshold_ms(void)
{
    const int64_t failover_s = config_int("cluster.healing_threshold"),
                  offline_s = config_int("cluster.offline_threshold");
    return failover_s == 0 ? 0 : (failover_s > offline_s ? failover_s : offline_s) * 1000;
}

static int64_t length_now(void)
{
    const int64_t threshold_ms = healing_threshold_ms();
    return threshold_ms == 0 ? 0 : lease_length(threshold_ms);
}

static int renew(struct renewal *in, struct error *err)
{
    online_members(&in->online, in->arena);
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_state, in, NULL, err) != STATUS_OK ||
        (in->shutdown_changes &&
         daemon_write(the_daemon, NULL, write_shutdown, in, NULL, NULL, NULL, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (in->answer->n_instances == 0 && in->request->n_held == 0) {
        return STATUS_OK; /* the member needs no lease */
    }
    if (in->barred > 0) {
        return refuse_lease(err);
    }
    in->answer->length_ms = length_now();
    const int64_t longest = lease_longest(in->request->acting_ms, in->answer->length_ms);
    if (longest == in->longest_ms) {
        return STATUS_OK;
    }
    in->longest_ms = longest;
    return daemon_write(the_daemon, NULL, write_longest, in, NULL, NULL, NULL, err);
}

int renew_lease(struct rpc_call *call, const Covey__Internal__V1__RenewLeaseRequest *request,
                Covey__Internal__V1__RenewLeaseResponse **response, struct error *err, void *ud)
{
    struct renewal in = {.request = request, .arena = rpc_arena(call)};
    const int64_t asked_ms = time_mono_ms();
    in.answer = arena_alloc(in.arena, sizeof *in.answer);
    covey__internal__v1__renew_lease_response__init(in.answer);
    pthread_mutex_lock(&leases.lock);
    given_to(in.request->member)->asking++;
    pthread_mutex_unlock(&leases.lock);
    const int status = renew(&in, err);
    pthread_mutex_lock(&leases.lock);
    struct granted_lease *given = given_to(in.request->member);
    const int64_t until_ms = asked_ms + in.answer->length_ms;
    if (status == STATUS_OK && until_ms > given->until_ms) {
        given->until_ms = until_ms;
    }
    given->asking--;
    pthread_cond_broadcast(&leases.answered);
    pthread_mutex_unlock(&leases.lock);
    *response = in.answer;
    return status;
}

/* ---- the end of a lease ---- */

int lease_read_longest(struct sql *sql, uint64_t member, int64_t *ms, struct error *err)
{
    struct planned_shutdown shutdown;
    const int status = planned_shutdown_load(sql, member, &shutdown, err);
    *ms = -1;
    if (status != STATUS_OK || shutdown.stopped_ns != 0) {
        return status;
    }
    /* A member without a row has never had a lease. An instance with replicas has then arrived from another member, and
     * has not started since: both a start and a replica's update store the lease first. Any other may be running. */
    return sql_get_int(sql, ms, err,
                       "SELECT coalesce((SELECT longest_ms FROM nodes_leases WHERE node_id = ?1),"
                       " (SELECT 0 FROM (" REPLICATED " AND i.last_use_date > 0"
                       " AND i.id NOT IN (SELECT instance_id FROM instances_replicas))),"
                       " (SELECT ?2 FROM (" REPLICATED " AND i.last_use_date > 0)), -1)",
                       "ii", (int64_t)member, length_now());
}

struct longest {
    uint64_t member;
    int64_t ms;
};

static int read_longest(struct sql *sql, void *ud, struct error *err)
{
    struct longest *in = ud;
    return lease_read_longest(sql, in->member, &in->ms, err);
}

int lease_await_end(uint64_t member, bool gone, struct error *err)
{
    enum { POLL_MS = 200 };
    struct longest longest = {.member = member};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_longest, &longest, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct lease_facts facts = {.longest_ms = longest.ms};
    if (longest.ms < 0 || (longest.ms == 0 && gone)) {
        return leads_still(err);
    }
    if (longest.ms == 0) {
        error_set(err, STATUS_FAILED_PRECONDITION,
                  "The member may still be running its instances: cluster.healing_threshold was not set while it was "
                  "online. If it is permanently lost, turn its host off, and remove it");
        return error_hint_shell(err, " with --force --host-is-off");
    }
    pthread_mutex_lock(&leases.lock);
    struct granted_lease *given = given_to(member);
    while (given->asking > 0) { /* bounded by what a read or write of the database may take */
        pthread_cond_wait(&leases.answered, &leases.lock);
    }
    facts.given_until_ms = given->until_ms;
    facts.led_since_ms = led_since();
    pthread_mutex_unlock(&leases.lock);
    for (int64_t rest; (rest = lease_rest(&facts, time_mono_ms())) > 0;) {
        if (!background_pause(rest < POLL_MS ? rest : POLL_MS) || leads_still(err) != STATUS_OK) {
            return error_not_leader(err, daemon_leader_id(the_daemon));
        }
    }
    return leads_still(err);
}

static int64_t granted_until_ms(uint64_t member)
{
    pthread_mutex_lock(&leases.lock);
    const struct granted_lease *given = given_to(member);
    while (given->asking > 0) { /* bounded as above */
        pthread_cond_wait(&leases.answered, &leases.lock);
    }
    const int64_t until_ms = given->until_ms;
    pthread_mutex_unlock(&leases.lock);
    return until_ms;
}

int lease_await_expiry(uint64_t member, bool gone, struct error *err)
{
    const int64_t until_ms = granted_until_ms(member);
    if (lease_await_end(member, gone, err) != STATUS_OK) {
        return (int)err->code;
    }
    return granted_until_ms(member) == until_ms
               ? STATUS_OK
               : error_set(err, STATUS_FAILED_PRECONDITION, "The member has renewed its lease, so its host is running");
}
