/* Attach, the member's side: one thread keeps one stream to the leader. Upwards go reports (this member lives, which view it acts by, what its containers
 * do, its clock when asked); downwards come views and events, on completion-queue threads. The leader's side is attach.c. */
#include "attach.h"

#include "server/agent/ceph/daemons.h"
#include "server/agent/qemu/capability.h"
#include "server/agent/registry/statuses.h"
#include "server/core/base/keys.h"
#include "server/core/base/leader_contact.h"
#include "server/core/base/phase.h"
#include "server/core/base/state.h"
#include "server/core/events/events.h"
#include "server/core/events/watchers.h"
#include "facts.h"
#include "join_view.h"
#include "noun.h"
#include "upgrade.h"
#include <pthread.h>
#include <unistd.h>

enum {
    PENDING_MAX = 1024,      /* changes of containers kept between two reports; with more the next report tells of all containers */
    REST_MS = 60 * 1000,     /* nothing to do for this side until the state changes */
    RETRY_PAUSE_MS = 100,    /* between attempts to find and reach the leader, unless the state changes before */
    ASK_LEADER_MS = 500,     /* for one voter to say who leads */
    ASK_SPREAD_US = 10000,   /* per member: within this time those that lost the leader begin to ask; each costs the new one two TLS handshakes and a view */
    SYNC_SPREAD_MS = 50,     /* per member, likewise: what it asks the new leader when that is settled */
    ASK_OTHERS_AFTER_MS = 2000,
    ASK_OTHERS_MAX = 3,      /* members without a vote, at each attempt */
    GROWTH_KEPT_MS = 1000,   /* new members that hold no database are written down after so long: many may come one after another */
    JOINS_KEPT_MS = 30 * 1000, /* a spare waits for a series of joins to end, but no longer than this */
};

static struct {
    struct daemon *daemon;
    pthread_mutex_t lock;
    pthread_cond_t changed; /* something to report, the stream, the end */
    pthread_t reporter;
    bool stop;
    struct rpc_call *upstream; /* the open stream to the leader */
    uint64_t upstream_leader;  /* the member at its other end */
    bool upstream_lost;
    uint64_t acting_revision;
    int64_t persist_ms; /* when the view is to be written down; INT64_MAX: nothing is new */
    int64_t quiet_ms;   /* it is written earlier if no further view has come by then */
    struct arena pending_arena;
    Covey__Internal__V1__InstanceStatus *pending[PENDING_MAX]; /* not reported yet */
    size_t pending_count;
    bool pending_all;
    uint64_t question; /* of the leader, about this clock; not answered yet, 0 = none */
    bool wake;
    uint64_t known_leader; /* of spares: found by asking */
} own = {.lock = PTHREAD_MUTEX_INITIALIZER, .persist_ms = INT64_MAX};

static struct {
    pthread_mutex_t lock;    /* protects the rest; taken before own.lock */
    struct rpc_call *call;   /* the stream that is followed */
    const struct view *last; /* that came on it */
} following = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void follow(struct rpc_call *call)
{
    pthread_mutex_lock(&following.lock);
    view_unref(following.last);
    following.last = NULL;
    following.call = call;
    pthread_mutex_unlock(&following.lock);
}

void attach_without_views(void (*change)(struct daemon *daemon), struct daemon *daemon)
{
    pthread_mutex_lock(&following.lock);
    change(daemon);
    pthread_mutex_unlock(&following.lock);
}

static bool is_spare(const struct view *view)
{
    const Covey__Internal__V1__ViewMember *self = view_member_by_id(view, daemon_id(own.daemon));
    return self != NULL && self->raft_role == ROLE_SPARE && self->state != MEMBER_PENDING;
}

/* Acts by a view from the leader. False: the stream must begin anew. */
static bool take_view(struct rpc_call *call, const Covey__Internal__V1__View *message)
{
    bool growth = false;
    pthread_mutex_lock(&following.lock);
    bool joins = following.last != NULL && is_spare(following.last) && join_view_is_only_joins(following.last->message, message);
    bool good = following.call == call && daemon_clustered(own.daemon) && view_follow(own.daemon, &following.last, message, &growth);
    pthread_mutex_unlock(&following.lock);
    if (!good) {
        return false;
    }
    upgrade_view_seen();
    leave_note_answer(false);
    int64_t now = time_mono_ms(), by = joins ? now + JOINS_KEPT_MS : growth ? now + GROWTH_KEPT_MS : 0;
    pthread_mutex_lock(&own.lock);
    own.quiet_ms = now + GROWTH_KEPT_MS;
    own.persist_ms = by < own.persist_ms ? by : own.persist_ms;
    own.acting_revision = own.upstream == call ? message->revision : own.acting_revision;
    own.wake = true; /* acknowledge at once: a write may wait for it */
    pthread_cond_broadcast(&own.changed);
    pthread_mutex_unlock(&own.lock);
    return true;
}

/* After the report that acknowledges it. */
static void persist_if_due(struct daemon *daemon)
{
    pthread_mutex_lock(&own.lock);
    bool later = own.persist_ms != INT64_MAX && time_mono_ms() < own.persist_ms && time_mono_ms() < own.quiet_ms;
    own.persist_ms = later ? own.persist_ms : INT64_MAX;
    pthread_mutex_unlock(&own.lock);
    if (!later) {
        view_persist(daemon);
    }
}

static bool on_leader_report(struct rpc_call *call, const ProtobufCMessage *message, void *ud)
{
    if (message == NULL) {
        pthread_mutex_lock(&own.lock);
        if (own.upstream == call) {
            own.upstream_lost = true;
            pthread_cond_broadcast(&own.changed);
        }
        pthread_mutex_unlock(&own.lock);
        return true;
    }
    const Covey__Internal__V1__LeaderReport *report = (const Covey__Internal__V1__LeaderReport *)message;
    if (report->view != NULL && !take_view(call, report->view)) {
        rpc_cancel(call); /* of a former stream, or a change to a view that never came */
        return true;
    }
    if (report->facts_question != NULL) {
        own_facts__ask(facts__unpack(report->facts_question), report->facts_question->question);
    }
    events_begin(report->event_begin);
    struct event_range range = {report->events_after, report->events_until, report->events_logged};
    bool missing = range.until != 0 && !events_take(&range, report->events, report->n_events);
    pthread_mutex_lock(&own.lock);
    if (report->clock_question != 0 || missing) {
        own.question = report->clock_question != 0 ? report->clock_question : own.question;
        own.wake = true;
        pthread_cond_broadcast(&own.changed);
    }
    pthread_mutex_unlock(&own.lock);
    return true;
}

static void on_upstream_done(struct rpc_call *call, void *ud)
{
    pthread_mutex_lock(&own.lock);
    if (own.upstream == call) {
        own.upstream_lost = true;
        pthread_cond_broadcast(&own.changed);
    }
    pthread_mutex_unlock(&own.lock);
}

void attach_raft_changed(void)
{
    const uint64_t leader = daemon_leader_id(own.daemon);
    pthread_mutex_lock(&own.lock);
    if (own.upstream != NULL && leader != 0 && leader != own.upstream_leader) {
        own.wake = true;
        pthread_cond_broadcast(&own.changed);
    }
    pthread_mutex_unlock(&own.lock);
}

void attach_report_now(void)
{
    pthread_mutex_lock(&own.lock);
    own.wake = true;
    pthread_cond_broadcast(&own.changed);
    pthread_mutex_unlock(&own.lock);
}

void attach_instance_changed(void *ud, const Covey__Internal__V1__InstanceStatus *status)
{
    attach__own_instance(status);
    pthread_mutex_lock(&own.lock);
    if (own.pending_count < PENDING_MAX) {
        own.pending[own.pending_count++] = (Covey__Internal__V1__InstanceStatus *)codec_copy(&status->base, &own.pending_arena);
    } else {
        own.pending_all = true;
    }
    own.wake = true;
    pthread_cond_broadcast(&own.changed);
    pthread_mutex_unlock(&own.lock);
}

/* Returns this host's facts, or NULL if the stream has carried the same. */
static Covey__Internal__V1__HostFacts *facts_to_report(bool first, struct arena *arena)
{
    static struct own_facts sent; /* reporter thread */
    own_facts_tick();
    const struct own_facts now = own_facts__get();
    const bool due = first || now.facts != sent.facts || now.answer != sent.answer;
    host_facts_unref(sent.facts);
    sent = now;
    return due ? facts__pack(now.facts, now.answer, arena) : NULL;
}

/* Sends one report; all instances with `first`. */
static int send_report(struct rpc_call *call, uint64_t sequence, bool first, struct error *err)
{
    struct daemon *daemon = own.daemon;
    struct arena arena;
    arena_init(&arena);
    Covey__Internal__V1__MemberReport report = COVEY__INTERNAL__V1__MEMBER_REPORT__INIT;
    char digest[65] = "";
    state_digest(&report.digest_revision, digest);
    report.digest = digest;
    report.id = daemon_id(daemon);
    report.sequence = sequence;
    struct level_claim claim = upgrade_claim();
    report.schema = claim.level.schema;
    report.api_extensions = claim.level.api;
    report.schema_floor = claim.floor.schema;
    report.api_floor = claim.floor.api;
    report.events_by_log = events_by_log();
    report.event_number = events_last();
    report.takes_changes = true;
    report.epoch = state_epoch();
    char moved[ADDRESS_MAX];
    address_pending(moved);
    report.address = moved;
    struct machine_support support;
    Covey__Internal__V1__MachineSupport machines = COVEY__INTERNAL__V1__MACHINE_SUPPORT__INIT;
    qemu_find_support(&support);
    machines.problem = support.problem;
    machines.emulated = support.emulated;
    machines.memory_bytes = support.memory_bytes;
    machines.reserved_bytes = ceph_daemons_memory();
    machines.stamp = support.stamp;
    report.machines = &machines;
    report.facts = facts_to_report(first, &arena);
    report.stopping = daemon_phase() == DAEMON_STOPPING; /* gets no role any more */
    pthread_mutex_lock(&own.lock);
    report.view_revision = own.acting_revision;
    report.clock_answer = own.question; /* the clock is read after the question came: see skew.c */
    own.question = 0;
    report.clock_ns = time_unix_ns();
    bool all = first || own.pending_all;
    report.instances = arena_alloc(&arena, (own.pending_count + 1) * sizeof *report.instances);
    if (!all) {
        for (size_t i = 0; i < own.pending_count; i++) {
            report.instances[report.n_instances++] = (Covey__Internal__V1__InstanceStatus *)codec_copy(&own.pending[i]->base, &arena);
        }
    }
    own.pending_count = 0;
    own.pending_all = false;
    arena_clear(&own.pending_arena);
    pthread_mutex_unlock(&own.lock);
    if (all) {
        report.instances_complete = true;
        host_instances_for_leader(daemon->host, &arena, &report.instances, &report.n_instances);
    }
    int status = rpc_try_send(call, &report.base, err);
    arena_clear(&arena);
    return status;
}

/* Asks one kind of members, at most `max`, beginning behind the one where it ended last. */
static uint64_t ask_leader(struct daemon *daemon, const struct view *view, bool voters, size_t *last, size_t max)
{
    uint64_t leader = 0, self = daemon_id(daemon), epoch = state_epoch();
    size_t count = view->message->n_members;
    for (size_t i = 0, asked = 0; i < count && asked < max && leader == 0; i++) {
        *last = (*last + 1) % count;
        const Covey__Internal__V1__ViewMember *member = view->message->members[*last];
        bool ask = member->id != self && member->state != 1 && (member->raft_role == ROLE_VOTER) == voters;
        struct rpc_channel *channel = ask ? member_channel(daemon, member->id, ERROR_IGNORED) : NULL;
        if (channel == NULL) {
            continue;
        }
        asked++;
        struct arena arena;
        arena_init(&arena);
        Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
        ProtobufCMessage *response = NULL;
        struct rpc_options options = {.timeout_ms = ASK_LEADER_MS};
        int status = rpc_unary(channel, "covey.internal.v1.Membership", "WhoLeads", &request.base, &response, &arena, &options, ERROR_IGNORED);
        if (status == STATUS_OK) {
            const Covey__Internal__V1__WhoLeadsResponse *told = (Covey__Internal__V1__WhoLeadsResponse *)response;
            leader = told->epoch == 0 || told->epoch >= epoch ? told->id : 0; /* a former epoch's leader is none */
        }
        if (status == STATUS_PERMISSION_DENIED) {
            leave_note_answer(true);
        }
        arena_clear(&arena);
        rpc_channel_unref(channel);
    }
    return leader;
}

/* The position from which ask_leader() begins with this member. */
static size_t index_before(const struct view *view, uint64_t id)
{
    size_t count = view->message->n_members, at = 0;
    while (at < count && view->message->members[at]->id != id) {
        at++;
    }
    return at + count - 1;
}

/* Who leads: Raft knows on replicas; spares ask the voters, and when those have known nobody for a while some others each time: after a recovery the leader may
 * have been anything before. Many lose a leader at the same moment: they do not ask at the same moment, nor the same voter first. 0 = nobody knows. */
static uint64_t find_leader(struct daemon *daemon)
{
    static size_t voter, other; /* reporter thread, as the next */
    static int64_t since_ms;    /* nobody has been known; 0 = somebody is */
    uint64_t leader = daemon_leader_id(daemon);
    if (leader == 0) {
        const struct view *view = view_get();
        uint32_t chance;
        random_bytes(&chance, sizeof chance);
        int64_t now = time_mono_ms();
        since_ms = since_ms == 0 ? now : since_ms;
        if (join_exchanging()) { /* a joiner is alone in asking, the leader waits for it, and its view is new */
            voter = index_before(view, view->message->leader_id);
        } else if (view->message->n_members > 0) {
            usleep(chance % (ASK_SPREAD_US * (uint32_t)view->message->n_members));
            voter = chance % view->message->n_members;
        }
        leader = ask_leader(daemon, view, true, &voter, SIZE_MAX);
        if (leader == 0 && now - since_ms >= ASK_OTHERS_AFTER_MS) {
            leader = ask_leader(daemon, view, false, &other, ASK_OTHERS_MAX);
        }
        view_unref(view);
    }
    since_ms = leader != 0 ? 0 : since_ms;
    return leader;
}

uint64_t attach_known_leader(void)
{
    pthread_mutex_lock(&own.lock);
    uint64_t leader = own.known_leader;
    pthread_mutex_unlock(&own.lock);
    return leader;
}

static int64_t report_interval_ms(void)
{
    int64_t ms = config_int("cluster.offline_threshold") * 1000 / REPORT_PARTS;
    return ms < REPORT_INTERVAL_MS_MIN ? REPORT_INTERVAL_MS_MIN : ms > REPORT_INTERVAL_MS_MAX ? REPORT_INTERVAL_MS_MAX : ms;
}

static int tell_spare(struct raft_node *raft, void *ud, struct error *err)
{
    raft_node_told_spare(raft, *(bool *)ud);
    return STATUS_OK;
}

/* Raft's leader tells a member nothing any more once it is a spare; the view does. `told` is what Raft knows so far. */
static void follow_role(struct daemon *daemon, bool attached, bool *told)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *self = view_member_by_id(view, daemon_id(daemon));
    bool spare = attached && self != NULL && self->raft_role == ROLE_SPARE;
    view_unref(view);
    if (spare != *told && state_with_raft(daemon, tell_spare, &spare, ERROR_IGNORED) == STATUS_OK) {
        *told = spare;
    }
}

/* Whether the leader is where it was: a stream to an address that is gone may be silent for long. */
static bool same_channel(struct daemon *daemon, uint64_t leader, const struct rpc_channel *channel)
{
    struct rpc_channel *now = member_channel(daemon, leader, ERROR_IGNORED);
    bool same = now == channel;
    if (now != NULL) {
        rpc_channel_unref(now);
    }
    return same;
}

/* Once a stream is established: a member that is back with the same leader has missed what was done while it was cut off, perhaps by other
 * leaders. A change of leader is follow_leader()'s. */
static void catch_up_after_break(struct daemon *daemon, uint64_t leader)
{
    static uint64_t last; /* reporter thread */
    if (leader == last) {
        const struct view *view = view_get();
        nouns_led(daemon, SYNC_SPREAD_MS * (int64_t)view->message->n_members);
        view_unref(view);
    }
    last = leader;
}

/* Keeps one stream until it breaks, the leader changes or moves, or we stop. */
static void report_to(struct daemon *daemon, uint64_t leader)
{
    struct error err = ERROR_INIT;
    struct rpc_channel *channel = member_channel(daemon, leader, &err);
    if (channel == NULL) {
        return;
    }
    struct rpc_options options = {.timeout_ms = -1};
    struct rpc_call *call = rpc_open(channel, "covey.internal.v1.Membership", "Attach", NULL, &options, &err);
    if (call == NULL) {
        rpc_channel_unref(channel);
        return;
    }
    pthread_mutex_lock(&own.lock);
    own.upstream = call;
    own.upstream_leader = leader;
    own.upstream_lost = false;
    own.acting_revision = 0; /* each leader counts revisions by itself */
    own.question = 0;
    pthread_mutex_unlock(&own.lock);
    follow(call);
    rpc_call_on_done(call, on_upstream_done, NULL);
    rpc_on_message(call, on_leader_report, NULL);
    uint64_t sequence = 1;
    bool told_spare = false, established = false;
    bool ok = send_report(call, sequence++, true, &err) == STATUS_OK;
    pthread_mutex_lock(&own.lock);
    while (ok && !own.stop && !own.upstream_lost) {
        struct timespec ts;
        time_deadline(&ts, report_interval_ms());
        while (!own.wake && !own.stop && !own.upstream_lost && pthread_cond_timedwait(&own.changed, &own.lock, &ts) == 0) {
        }
        own.wake = false;
        bool over = own.stop || own.upstream_lost, has_view = own.acting_revision != 0;
        pthread_mutex_unlock(&own.lock);
        if (has_view && !established) {
            established = true;
            leader_contact_set(true);
            catch_up_after_break(daemon, leader);
        }
        uint64_t now = daemon_leader_id(daemon);
        if (!over && (now == 0 || now == leader) && same_channel(daemon, leader, channel)) {
            address_settle(daemon);
            certificate_follow(daemon, channel); /* before the report: it says that this member acts by its view */
            ok = send_report(call, sequence++, false, &err) == STATUS_OK;
            persist_if_due(daemon);
            follow_role(daemon, true, &told_spare);
        } else if (!over) {
            ok = false;
        }
        pthread_mutex_lock(&own.lock);
    }
    bool lost = own.upstream_lost;
    own.upstream = NULL;
    own.persist_ms = INT64_MAX;
    pthread_mutex_unlock(&own.lock);
    view_persist(daemon);
    follow_role(daemon, false, &told_spare);
    int why = lost ? rpc_status(call, &err) : STATUS_OK;
    if (why == STATUS_RESOURCE_EXHAUSTED) {
        events_gap(); /* the leader cannot tell what was missed: watchers end instead of skipping it */
    } else if (why == STATUS_PERMISSION_DENIED) {
        leave_note_answer(true);
    } else if (why == STATUS_ALREADY_EXISTS) {
        address_refuse(&err);
    } else if (why == STATUS_DATA_LOSS) {
        core_panic(__FILE__, __LINE__, "%s", err.text); /* a wrong replica is worse than a dead one: the restart rebuilds it from the log */
    }
    rpc_cancel(call);
    rpc_call_unref(call);
    rpc_channel_unref(channel);
    if (why == STATUS_FAILED_PRECONDITION) { /* of another epoch */
        nouns_refused(daemon);
    }
}

/* What the former leader left half done on this host is for the new one to settle. */
static void follow_leader(struct daemon *daemon, uint64_t leader)
{
    static uint64_t last; /* reporter thread */
    if (last != 0 && leader != 0 && leader != last) {
        struct rpc_channel *former = member_channel(daemon, last, ERROR_IGNORED);
        if (former != NULL) {
            rpc_ask_elsewhere(former);
            rpc_channel_unref(former);
        }
        const struct view *view = view_get();
        nouns_led(daemon, SYNC_SPREAD_MS * (int64_t)view->message->n_members);
        view_unref(view);
    }
    last = leader != 0 ? leader : last;
}

static void *reporter_main(void *ud)
{
    struct daemon *daemon = ud;
    unsigned seen = 0;
    for (;;) {
        pthread_mutex_lock(&own.lock);
        bool stop = own.stop;
        pthread_mutex_unlock(&own.lock);
        if (stop) {
            return NULL;
        }
        leader_contact_set(!daemon_clustered(daemon) || daemon_leads(daemon) || join_exchanging());
        watchers_end_leaderless();
        follow_leader(daemon, daemon_clustered(daemon) && daemon_leads(daemon) ? daemon_id(daemon) : 0);
        if (daemon_leads(daemon)) {
            pthread_mutex_lock(&own.lock);
            own.known_leader = 0; /* it would be outdated when this member stops leading */
            pthread_mutex_unlock(&own.lock);
        }
        /* Between its two databases, a joiner has no epoch, and its view may still be the standalone server's. */
        if (!daemon_clustered(daemon) || daemon_leads(daemon) || leave_is_removed() || (join_exchanging() && state_epoch() == 0)) {
            seen = state_wait_change(seen, REST_MS);
            continue;
        }
        uint64_t leader = find_leader(daemon);
        pthread_mutex_lock(&own.lock);
        own.known_leader = leader;
        pthread_mutex_unlock(&own.lock);
        if (leader != 0 && leader != daemon_id(daemon)) {
            follow_leader(daemon, leader);
            report_to(daemon, leader);
        }
        certificate_seek(daemon);
        if (leave_is_refused()) {
            leave_note_answer(false); /* asked again after as long, should nobody know */
            nouns_refused(daemon);
        }
        seen = state_wait_change(seen, RETRY_PAUSE_MS);
    }
}

void attach_member__init(struct daemon *daemon)
{
    own.daemon = daemon;
    arena_init(&own.pending_arena);
    attach__cond_init(&own.changed);
}

void attach_member__start(void)
{
    covey_assert(pthread_create(&own.reporter, NULL, reporter_main, own.daemon) == 0);
}

void attach_member__stop(void)
{
    pthread_mutex_lock(&own.lock);
    own.stop = true;
    pthread_cond_broadcast(&own.changed);
    pthread_mutex_unlock(&own.lock);
    state_poke();
    pthread_join(own.reporter, NULL);
}
