/* A member that reaches no leader cannot use the queues, so it sends that alert and its end itself. Of the members that
 * reach each other, the one with the lowest ID sends, and the next one if that fails. The local database remembers
 * which destinations wait for the end.
 *
 * The same applies to a single server whose disk is too full to store a condition. */
#include "outage.h"

#include "alerts.h"
#include "covey/internal/v1/alerts.rpc.h"
#include "plan.h"
#include "proto/core/speedup.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/core/base/keys.h"
#include "server/core/base/phase.h"
#include "server/core/base/timestamp.h"
#include "server/ha/health/outage_report.h"
#include "server/ha/health/ready.h"
#include "server/ha/incidents/reboots.h"
#include "server/model/advice.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>

#define SERVICE "covey.internal.v1.OutageAlerts"
#define TOLD_KEY "alerts.outage"
#define TOLD_VARIABLE "COVEY_TOLD_OF_FULL_DISK" /* passes that list to the next start, because it cannot be stored */

enum {
    ROUND_MS = 10 * 1000,
    OUTAGE_MS = 60 * 1000, /* longer than an election, or the restart of all daemons */
    PEER_MS = 3000,
    NAME_BYTES_MAX = 256,
};

static pthread_mutex_t round_lock = PTHREAD_MUTEX_INITIALIZER;

/* Only a round uses this, under round_lock. The lists have names of destinations, each between two newlines, or are
 * NULL. */
static struct {
    char *told;                    /* these have the beginning and wait for the end */
    char *missed;                  /* these could not be told */
    int64_t absent_ms, present_ms; /* since when a leader is absent or present; 0 if it is not */
    int64_t changed_ns;
    bool is_covered;  /* another member has reported this outage */
    bool lacks_space; /* that is the cause of this outage */
    bool has_waited;  /* for space, before this start; no round has seen that yet */
    int64_t repeats, ended_ms;
    unsigned failures;
    int64_t attempt_ms;
} outage;

static atomic_bool is_pending, is_sent; /* see OutageAlert */

static bool is_listed(const char *list, const char *name, struct arena *arena)
{
    return list != NULL && strstr(list, arena_printf(arena, "\n%s\n", name)) != NULL;
}

static int get_outage_alert(struct rpc_call *call, const Covey__V1__Empty *request,
                            Covey__Internal__V1__OutageAlert **response, struct error *err, void *ud)
{
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__outage_alert__init(*response);
    (*response)->pending = atomic_load(&is_pending);
    (*response)->sent = atomic_load(&is_sent);
    return STATUS_OK;
}

/* ---- the other members ---- */

struct peer_answer {
    const Covey__Internal__V1__ViewMember *member;
    bool pending, sent;
};

static void ask_peer(void *ud, size_t index, struct arena *arena)
{
    struct peer_answer *peer = (struct peer_answer *)ud + index;
    const Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
    const struct rpc_options options = {.timeout_ms = PEER_MS};
    ProtobufCMessage *response = NULL;
    if (peer->member->id == daemon_id(the_daemon)) {
        return;
    }
    struct rpc_channel *channel = member_channel(the_daemon, peer->member->id, ERROR_IGNORED);
    if (channel == NULL) {
        return;
    }
    if (rpc_unary(channel, SERVICE, "GetOutageAlert", &request.base, &response, arena, &options, ERROR_IGNORED) ==
        STATUS_OK) {
        const Covey__Internal__V1__OutageAlert *alert = (const Covey__Internal__V1__OutageAlert *)response;
        *peer = (struct peer_answer){peer->member, alert->pending, alert->sent};
    }
    rpc_channel_unref(channel);
}

/* Returns whether this member must send. */
static bool consult_peers(void)
{
    const struct view *view = view_get();
    const size_t count = view->message->n_members;
    struct peer_answer *peers = xcalloc(count + 1, sizeof *peers);
    bool yields = false;
    for (size_t i = 0; i < count; i++) {
        peers[i].member = view->message->members[i];
    }
    members_each(count, ask_peer, peers);
    for (size_t i = 0; i < count; i++) {
        outage.is_covered = outage.is_covered || (peers[i].sent && outage.told == NULL);
        yields = yields || (peers[i].pending && peers[i].member->id < daemon_id(the_daemon) && outage.told == NULL);
    }
    free(peers);
    view_unref(view);
    if (outage.is_covered) {
        log_info("alerts.outage", "text=\"another member has reported the missing quorum\"");
    }
    return !outage.is_covered && !yields;
}

/* ---- sending ---- */

static void describe_full_disk(Covey__V1__Alert *alert, bool lasts, struct arena *arena)
{
    alert->id = arena_printf(arena, "no-space-%llu", (unsigned long long)daemon_id(the_daemon));
    alert->check = (char *)condition_kind(WARNING_DISK_FULL)->check;
    alert->type = "No space for the database";
    alert->description = lasts ? "Its disk is full, so it can neither change anything nor report other conditions."
                               : "Its disk was full, and now has space again.";
    alert->fix = lasts ? alert_line(arena_printf(arena, "Free at least %d MiB on the file system of %s.",
                                                 OUTAGE_SPACE_BYTES >> 20, the_daemon->dir),
                                    arena)
                       : "";
}

static Covey__V1__AlertMessage *describe(const char *state, const struct outage_report *report, struct arena *arena)
{
    Covey__V1__Alert *alert = arena_alloc(arena, sizeof *alert), **list = arena_memdup(arena, &alert, sizeof(void *));
    const bool lasts = str_eq(state, ALERT_BEGAN);
    char name[NAME_BYTES_MAX];
    daemon_name(the_daemon, name, sizeof name);
    covey__v1__alert__init(alert);
    alert->state = (char *)state;
    alert->id = arena_printf(arena, "no-quorum-%llu", (unsigned long long)daemon_id(the_daemon));
    alert->check = (char *)condition_kind(WARNING_QUORUM)->check;
    alert->type = "No quorum";
    alert->severity = (char *)warning_severity_name(WARNING_HIGH);
    alert->location = alert_line(name, arena);
    alert->changed_at = timestamp_make(outage.changed_ns, arena);
    alert->description =
        lasts ? "It reaches no leader with a quorum, so it can neither change anything nor report other conditions."
              : "It reached no leader with a quorum, and now does again.";
    if (report->members != NULL) {
        alert->note = alert_line(report->members, arena);
        alert->description = alert_line(
            arena_printf(arena, "%s %s", alert->description, outage_report_join_effects(report, arena)), arena);
    }
    alert->fix =
        lasts ? "Run \"covey status\" there. Repair its network, or bring the voters back. " LAST_RESORT_LABEL
                "If the voters are lost for good, run \"covey admin cluster rescue\". That gives up the changes which "
                "only they have."
              : "";
    if (outage.lacks_space) {
        describe_full_disk(alert, lasts, arena);
    }
    return alert_message_here(list, 1, arena);
}

struct errand {
    const struct destination *destination;
    const Covey__V1__AlertMessage *message; /* NULL if nothing is sent */
    bool delivered;
    struct send_failure failure;
};

static void run_errand(void *ud, size_t index, struct arena *arena)
{
    struct errand *errand = (struct errand *)ud + index;
    if (errand->message != NULL) {
        errand->delivered = alert_send(errand->destination, errand->message, &errand->failure);
    }
}

static void replace_list(char **list, struct buf *names)
{
    free(*list);
    *list = names->len > 0 ? buf_take(names) : NULL;
}

/* Updates the two lists, and the time of the next attempt. */
static void record_errands(const struct errand *errands, size_t count, bool lasts, struct arena *arena)
{
    struct buf told = {0}, missed = {0};
    struct error err = ERROR_INIT;
    const struct send_failure *failure = NULL;
    for (size_t i = 0; i < count; i++) {
        const struct errand *errand = &errands[i];
        const char *name = errand->destination->name;
        const bool was_told = is_listed(outage.told, name, arena),
                   failed = errand->message != NULL && !errand->delivered;
        if (lasts ? was_told || errand->delivered : was_told && failed) {
            buf_printf(&told, "\n%s\n", name);
        } else if (failed) {
            buf_printf(&missed, "\n%s\n", name);
        }
        if (failed) {
            failure = &errand->failure;
            log_warn("alerts.failed", "receiver=%s error=\"%s\"", errand->destination->receiver->name, failure->reason);
        }
    }
    if (!str_eq(outage.told, told.data) && local_state_set(the_daemon->local, TOLD_KEY, told.data, &err) != STATUS_OK) {
        log_warn("alerts.outage", "error=\"%s\"", err.text); /* a restart would repeat or omit a message */
    }
    replace_list(&outage.told, &told);
    replace_list(&outage.missed, &missed);
    outage.failures = failure != NULL ? outage.failures + 1 : 0;
    outage.attempt_ms = failure != NULL ? time_mono_ms() + alert_retry_ms(outage.failures, failure) : 0;
}

static void send_news(const struct destination *destinations, size_t count, bool lasts, struct arena *arena)
{
    struct errand *errands = arena_alloc(arena, (count + 1) * sizeof *errands);
    size_t untold = 0;
    struct outage_report report = {0};
    for (size_t i = 0; i < count; i++) {
        untold += destinations[i].receiver->type != RECEIVER_HEARTBEAT &&
                  !is_listed(outage.told, destinations[i].name, arena);
    }
    if (lasts && (untold == 0 || !consult_peers())) {
        replace_list(&outage.missed, &(struct buf){0});
        return;
    }
    if (lasts && !outage.lacks_space && daemon_phase() != DAEMON_BLOCKED) {
        report = outage_report_take(NULL, NULL, 0, arena);
    }
    for (size_t i = 0; i < count; i++) {
        const bool is_told = is_listed(outage.told, destinations[i].name, arena);
        errands[i].destination = &destinations[i];
        if (destinations[i].receiver->type == RECEIVER_HEARTBEAT) {
            continue;
        }
        if (lasts ? !is_told : is_told || is_listed(outage.missed, destinations[i].name, arena)) {
            errands[i].message = describe(lasts ? ALERT_BEGAN : is_told ? ALERT_ENDED : ALERT_PASSED, &report, arena);
        }
    }
    members_each(count, run_errand, errands);
    record_errands(errands, count, lasts, arena);
}

/* ---- the rounds ---- */

static void note_leader(bool is_present)
{
    int64_t *since_ms = is_present ? &outage.present_ms : &outage.absent_ms;
    if (*since_ms == 0) {
        outage.present_ms = outage.absent_ms = outage.attempt_ms = 0;
        outage.failures = 0;
        outage.is_covered = false;
        outage.changed_ns = time_unix_ns();
        *since_ms = time_mono_ms();
    }
}

/* In a cluster, the others report this member. */
static bool is_alone_without_space(void)
{
    struct statvfs disk;
    const struct view *view = view_get();
    const bool alone = view->message->n_members <= 1;
    view_unref(view);
    return alone && statvfs(the_daemon->dir, &disk) == 0 && disk.f_bavail * disk.f_frsize < OUTAGE_SPACE_BYTES;
}

/* Those who were not told before this start learn of it now. */
static void recall_wait_for_space(const struct destination *destinations, size_t count)
{
    struct buf missed = {0};
    const struct view *view = view_get();
    outage.lacks_space = view->message->n_members <= 1;
    view_unref(view);
    for (size_t i = 0; i < count && outage.lacks_space; i++) {
        buf_printf(&missed, "\n%s\n", destinations[i].name);
    }
    replace_list(&outage.missed, &missed);
    outage.has_waited = false;
}

/* After a shutdown of the cluster, the hosts may boot at any interval. */
static int64_t outage_limit_ms(bool is_full)
{
    const int64_t usual_ms = speedup_shorten(OUTAGE_MS);
    const int64_t planned_ms = !is_full && reboot_is_unfinished() ? config_int("cluster.reboot_timeout") * 1000 : 0;
    return planned_ms > usual_ms ? planned_ms : usual_ms;
}

/* With `is_last`, the daemon is about to restart, and only a full disk is reported. */
static void run_round(bool is_last, struct arena *arena)
{
    struct receivers receivers = {.arena = arena};
    struct destination *destinations = NULL;
    receivers_of_view(&receivers);
    const size_t count = destinations_list(&receivers, &destinations);
    const bool is_full = count > 0 && is_alone_without_space();
    if (is_last && !is_full) {
        return;
    }
    if (outage.has_waited) {
        recall_wait_for_space(destinations, count);
    }
    note_leader(count == 0 || (!is_full && member_is_ready(arena)));
    const int64_t now_ms = time_mono_ms();
    const bool is_absent = outage.absent_ms != 0, is_open = outage.told != NULL || outage.missed != NULL;
    outage.lacks_space = is_full || (is_open && outage.lacks_space);
    if (!is_open && now_ms - outage.ended_ms >= speedup_shorten(ALERT_FORGET_MS)) {
        outage.repeats = 0;
    }
    const bool is_due = is_absent ? !outage.is_covered && now_ms - outage.absent_ms >= outage_limit_ms(is_full)
                                  : is_open && now_ms - outage.present_ms >= alert_hold_ms(outage.repeats);
    if (is_last || (is_due && now_ms >= outage.attempt_ms && daemon_phase() != DAEMON_STOPPING)) {
        send_news(destinations, count, is_absent, arena);
        if (!is_absent && outage.told == NULL && outage.missed == NULL) {
            outage.repeats++;
            outage.ended_ms = now_ms;
        }
    }
    atomic_store(&is_pending, is_absent && !outage.is_covered && outage.missed == NULL);
    atomic_store(&is_sent, outage.told != NULL && outage.missed == NULL);
}

static void run_locked(bool is_last)
{
    struct arena arena;
    arena_init(&arena);
    pthread_mutex_lock(&round_lock);
    run_round(is_last, &arena);
    pthread_mutex_unlock(&round_lock);
    arena_clear(&arena);
}

/* Logs the report whenever it changes, also if no receiver is configured. */
static void log_outage(void)
{
    static char *logged;
    if (!daemon_clustered(the_daemon) || daemon_leads(the_daemon) || attach_known_leader() != 0) {
        if (logged != NULL) {
            log_info("quorum.found", "text=\"this member has a leader again\"");
        }
        free(logged);
        logged = NULL;
        return;
    }
    struct arena arena;
    arena_init(&arena);
    if (daemon_phase() != DAEMON_BLOCKED && !member_is_ready(&arena)) { /* which waits through an election */
        const struct outage_report report = outage_report_take(NULL, NULL, 0, &arena);
        const char *text = arena_printf(&arena, "%s %s", report.members, outage_report_join_effects(&report, &arena));
        if (!str_eq(text, logged)) {
            log_warn("quorum.missing", "text=\"This member has no leader; covey status says what to do. %s\"", text);
            free(logged);
            logged = xstrdup(text);
        }
    }
    arena_clear(&arena);
}

static void *watch_leader(void *ud)
{
    pthread_mutex_lock(&round_lock);
    outage.told = outage.told != NULL ? outage.told : local_state_get(the_daemon->local, TOLD_KEY);
    atomic_store(&is_sent, outage.told != NULL);
    pthread_mutex_unlock(&round_lock);
    while (background_pause(speedup_shorten(ROUND_MS))) {
        if (daemon_phase() != DAEMON_STOPPING && daemon_phase() != DAEMON_REMOVED) {
            run_locked(false);
            log_outage();
        }
    }
    return NULL;
}

void outage_report_full_disk(void)
{
    run_locked(true);
    pthread_mutex_lock(&round_lock);
    if (outage.lacks_space && outage.told != NULL) {
        (void)setenv(TOLD_VARIABLE, outage.told, 1); /* without it, the end is reported as a past event */
    }
    pthread_mutex_unlock(&round_lock);
}

void outage_recall_full_disk(bool has_waited)
{
    const char *told = getenv(TOLD_VARIABLE);
    outage.has_waited = has_waited;
    outage.lacks_space = told != NULL;
    outage.told = told != NULL ? xstrdup(told) : NULL;
    (void)unsetenv(TOLD_VARIABLE); /* fails only for an invalid name */
}

void outage_alerts_start(void)
{
    static const struct rpc_binding bindings[] = {RPC_METHOD(Internal_OutageAlerts, GetOutageAlert, get_outage_alert)};
    rpc_bind(SERVICE, bindings, countof(bindings), NULL);
    background_start("outage alerts", watch_leader, NULL); /* logs a failure */
}
