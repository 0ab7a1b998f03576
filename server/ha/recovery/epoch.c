/* Members of a former epoch, and members that were removed while they were away. After a recovery from loss of quorum or a restored backup, the cluster goes on in a
 * newer epoch; whoever was left behind may hold entries that the cluster does not have. It must never vote with them: it moves its copy away and comes back as a
 * spare with a fresh one; if it was removed, it stands down (server/cluster/leave.c).
 *
 * A member asks the others before it opens its database, and when a leader of another epoch or everybody refuses it. Former voters that found nobody else elect
 * themselves: their leader goes on asking those who are not with it, so that such an old half ends when it meets the cluster. A majority that worked when the newer
 * epoch was made does not end: there a member was recovered by mistake beside it. Thread: main, attach's, one of its own for a leader. */
#include "recovery.h"

#include "server/core/base/state.h"
#include "server/core/scheduler/scheduler.h"
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { LOOK_MS = 3000, SPLIT_LOG_MS = 60000 };

static struct {
    pthread_mutex_t acting; /* held while the database is exchanged; `stopping` under it */
    bool stopping;
    atomic_bool starting; /* during epoch_check_start() */
} epochs = {.acting = PTHREAD_MUTEX_INITIALIZER};

/* ---- questions ---- */

static void ask_round(struct daemon *daemon, uint64_t own, bool absent, struct epoch_finding *finding)
{
    struct arena arena;
    struct peer_position *peers;
    Covey__Internal__V1__StandingRequest request = COVEY__INTERNAL__V1__STANDING_REQUEST__INIT;
    char *cluster = local_state_get(daemon->local, "cluster_id"), *address = local_config_get(daemon->local, "cluster.https_address");
    request.address = address != NULL ? address : (char *)"";
    request.cluster_id = cluster != NULL ? cluster : (char *)"";
    request.id = daemon_id(daemon);
    request.epoch = own;
    request.starting = atomic_load(&epochs.starting);
    arena_init(&arena);
    size_t count = positions_ask(daemon, "Standing", &request.base, absent, &arena, &peers);
    epoch_judge(finding, own, cluster, peers, count);
    free(address);
    free(cluster);
    arena_clear(&arena);
}

/* Members that are silent are asked again for wait_ms: two former voters that both miss the recovered member's answer would form the former cluster again
 * beside it. Once a leader of the own epoch is known, nothing that others say changes the outcome. */
static struct epoch_finding ask(struct daemon *daemon, uint64_t own, int64_t wait_ms)
{
    struct epoch_finding finding = {.leader = daemon_leader_id(daemon), .led = state_led(), .refused = view_refused_epoch()};
    int64_t until = time_mono_ms() + wait_ms;
    bool told = false;
    ask_round(daemon, own, false, &finding);
    if (certificate_seek(daemon)) { /* somebody presented a certificate that is accepted now */
        ask_round(daemon, own, false, &finding);
    }
    while (finding.silent > 0 && finding.leader == 0 && time_mono_ms() < until) {
        if (!told) {
            log_info("epoch.ask-again", "silent=%zu", finding.silent);
            told = true;
        }
        usleep(EPOCH_AGAIN_MS * 1000);
        ask_round(daemon, own, false, &finding);
    }
    if (told) {
        log_info("epoch.asked", "silent=%zu newest=%" PRIu64 " leader=%" PRIu64, finding.silent, finding.newest, finding.leader);
    }
    return finding;
}

/* The leader lets everybody know: members that start anew have no memory of having worked. */
static void refuse(struct daemon *daemon, uint64_t epoch)
{
    if (daemon_leads(daemon) && view_refuse_epoch(epoch)) {
        controller_wake(true);
    }
}

static enum epoch_verdict decide(struct daemon *daemon, const struct epoch_finding *finding, uint64_t own)
{
    static atomic_llong next_log_ms;
    enum epoch_verdict verdict = epoch_decide(finding, own);
    uint64_t other = finding->newest > finding->removed ? finding->newest : finding->removed;
    long long due = atomic_load(&next_log_ms), now = time_mono_ms();
    if (verdict == EPOCH_SPLIT) {
        refuse(daemon, other);
    }
    if (verdict == EPOCH_SPLIT && now >= due && atomic_compare_exchange_strong(&next_log_ms, &due, now + SPLIT_LOG_MS)) {
        log_error("epoch.split", "own=%" PRIu64 " other=%" PRIu64 " leader=%" PRIu64 " error=\"another member was recovered as a separate cluster while this one was running: stop it"
            " and wipe it\"", own, other, finding->leader);
    }
    return verdict;
}

/* ---- at start ---- */

int epoch_check_start(struct daemon *daemon, struct error *err)
{
    uint64_t own = state_own_epoch(daemon), removed = leave_removed_in(daemon);
    char *join = local_state_get(daemon->local, "join");
    bool joining = join != NULL; /* it knows itself what to do when the cluster has forgotten it */
    free(join);
    if (!daemon_clustered(daemon) || joining) {
        return STATUS_OK;
    }
    atomic_store(&epochs.starting, true);
    struct epoch_finding finding = ask(daemon, own, EPOCH_WAIT_MS);
    atomic_store(&epochs.starting, false);
    finding.removed = removed > finding.removed ? removed : finding.removed;
    state_was_led(finding.led); /* this process was not there, they were */
    switch (decide(daemon, &finding, own)) {
    case EPOCH_FOLLOW:
        log_warn("epoch.follow", "from=%" PRIu64 " to=%" PRIu64, own, finding.newest);
        return recovery_discard(daemon, finding.newest, err);
    case EPOCH_REMOVED:
        return leave_stand_down(daemon, finding.removed, err);
    case EPOCH_STAY:
    case EPOCH_SPLIT:
        break;
    }
    return STATUS_OK;
}

/* ---- while running ---- */

/* The copy goes away, a fresh one comes. */
static int exchange(struct daemon *daemon, const struct epoch_finding *finding, enum epoch_verdict verdict, struct error *err)
{
    state_close_database(daemon);
    members_forget_channels();
    if (verdict == EPOCH_REMOVED) {
        return leave_stand_down(daemon, finding->removed, err);
    }
    state_was_led((struct led_time){0, 0});
    int status = recovery_discard(daemon, finding->newest, err);
    return status == STATUS_OK ? state_open_database(daemon, err) : status;
}

void epoch_follow(struct daemon *daemon)
{
    struct error err = ERROR_INIT;
    uint64_t own = state_own_epoch(daemon);
    if (leave_is_removed()) {
        return;
    }
    struct epoch_finding finding = ask(daemon, own, 0);
    enum epoch_verdict verdict = decide(daemon, &finding, own);
    if ((verdict != EPOCH_FOLLOW && verdict != EPOCH_REMOVED) || forming_begin(&err) != STATUS_OK) {
        return; /* asked again at the next refusal */
    }
    pthread_mutex_lock(&epochs.acting);
    if (!epochs.stopping && state_own_epoch(daemon) == own && !leave_is_removed()) { /* nobody else did it meanwhile */
        log_warn("epoch.follow", "from=%" PRIu64 " to=%" PRIu64 " removed=%" PRIu64, own, finding.newest, finding.removed);
        if (exchange(daemon, &finding, verdict, &err) != STATUS_OK) {
            core_panic(__FILE__, __LINE__, "cannot leave epoch %" PRIu64 ": %s", own, err.text); /* the next start tries again */
        }
    }
    pthread_mutex_unlock(&epochs.acting);
    forming_end();
}

static void ask_absent(void)
{
    struct daemon *daemon = the_daemon;
    struct epoch_finding finding = {0};
    ask_round(daemon, state_own_epoch(daemon), true, &finding);
    if (certificate_seek(daemon)) {
        ask_round(daemon, state_own_epoch(daemon), true, &finding);
    }
    if (finding.newest != 0 || finding.removed != 0) {
        epoch_follow(daemon);
    }
}

static bool somebody_absent(struct daemon *daemon)
{
    const struct view *view = view_get();
    bool found = false;
    for (size_t i = 0; i < view->message->n_members && !found; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        found = member->state != 1 && !attach_member_ready(member->id);
    }
    view_unref(view);
    return found;
}

static bool is_check_due(int64_t elapsed_ms)
{
    return elapsed_ms >= LOOK_MS && daemon_clustered(the_daemon) && somebody_absent(the_daemon);
}

void epoch_check_register(void)
{
    static const struct scheduler_job job = {.name = "epochs", .is_due = is_check_due, .run = ask_absent, .while_blocked = true};
    scheduler_add(&job);
}

void epoch_stop(void)
{
    pthread_mutex_lock(&epochs.acting);
    epochs.stopping = true;
    pthread_mutex_unlock(&epochs.acting);
}

/* ---- the answer ---- */

struct standing {
    const char *fingerprint;
    uint64_t id;
    bool listed, known; /* has a row; had one */
};

static int read_standing(struct sql *sql, void *ud, struct error *err)
{
    struct standing *standing = ud;
    int64_t rows = 0, last = 0;
    int status = sql_get_int(sql, &rows, err, "SELECT count(*) FROM nodes WHERE fingerprint = ?1", "s", standing->fingerprint);
    status = status == STATUS_OK ? sql_get_int(sql, &last, err, "SELECT coalesce(max(seq), 0) FROM sqlite_sequence WHERE name = 'nodes'", "") : status;
    standing->listed = rows > 0;
    standing->known = (uint64_t)last >= standing->id;
    return status;
}

/* A member asks that this one misses, perhaps because it moved while this one was away. */
static void locate_caller(struct daemon *daemon, const struct caller *caller, const Covey__Internal__V1__StandingRequest *request)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, request->id);
    bool itself = member != NULL && caller->fingerprint[0] != '\0' && str_eq(member->fingerprint, caller->fingerprint);
    view_unref(view);
    if (itself) {
        member_located(daemon, request->id, request->address);
    }
    if (itself && request->starting) { /* after a power loss, an idle connection to it looks open and fails the next call */
        member_reconnect(request->id);
    }
}

/* This member's copy may be behind, but rows of removed members never come back: ids are not given twice. The leader of a later epoch also knows who joined the former
 * one after its copy was made: that is no member either. */
int epoch_standing(struct daemon *daemon, const struct caller *caller, const Covey__Internal__V1__StandingRequest *request, struct arena *arena,
                   Covey__Internal__V1__PositionResponse **response, struct error *err)
{
    Covey__Internal__V1__PositionResponse *own = NULL, *out = arena_alloc(arena, sizeof *out);
    struct standing standing = {.fingerprint = caller->fingerprint, .id = request->id};
    covey__internal__v1__position_response__init(out);
    int status = position_own(daemon, arena, &own, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (!daemon_clustered(daemon) || leave_is_removed() || !str_eq(own->cluster_id, request->cluster_id)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "This server is not a member of that cluster");
    }
    locate_caller(daemon, caller, request);
    out->cluster_id = own->cluster_id;
    out->epoch = own->epoch;
    out->leader_id = own->leader_id;
    out->led = own->led;
    out->replica = own->replica;
    bool leads = daemon_leads(daemon);
    if (own->replica && standing.fingerprint[0] != '\0' && daemon_read(daemon, leads ? DB_LINEARIZABLE : DB_LOCAL, read_standing, &standing, NULL, ERROR_IGNORED) == STATUS_OK) {
        out->removed = !standing.listed && (standing.known || (leads && request->epoch < own->epoch));
    }
    *response = out;
    return STATUS_OK;
}
