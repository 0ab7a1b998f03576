/* The watchers of this member. The lock in events.c protects the list, so a new watcher misses nothing between the
 * stored events and the next one. Sending never blocks: a full queue ends the watch. A watch is ended outside the lock.
 */
#include "watchers.h"

#include "covey/v1/event.rpc.h"
#include "events_private.h"
#include "former.h"
#include "lifecycle.h"
#include "own_operations.h"
#include "proto/rpc/open_calls.h"
#include "proto/rpc/roles.h"
#include "redact.h"
#include "server/core/base/leader_contact.h"
#include "server/core/base/project.h"
#include "server/model/keys/project_name.h"
#include "shared.h"
#include "token_watch.h"

#include "proto/core/cleanup.h"
#include <inttypes.h>
#include <stdatomic.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { PASSED_BY_MAX = 64 }; /* far below EVENTS_KEPT_MAX, so that a client's position stays among the kept events */

/* A watch that cannot resume loses events when it ends, so it waits longer for a leader than the others. */
enum { PLAIN_WATCH_LEADERLESS_MS = 30 * 1000 };

struct watcher { /* the list and the call's done hook each hold a reference */
    atomic_int references;
    struct rpc_call *call;
    struct event_filter filter;
    char *project;
    char *instance; /* set if a guest is watching */
    char **projects;
    struct token_watch *token;      /* NULL without a bearer token */
    struct own_operations *awaited; /* set for a watch that needs a leader and cannot resume */
    int64_t opened_ms;
    bool listed;
    bool needs_leader;    /* it ends when this member loses its contact with the leader */
    bool stands;          /* the first message was sent; false while this member has no position in the event order */
    uint64_t after;       /* it resumed after this number; 0 for a new stream */
    size_t recent;        /* how many earlier events a new stream begins with */
    bool wants_positions; /* set by the field `after`; earlier clients expect an empty message only at the start */
    unsigned passed_by;   /* events that did not match since the last message with only a position */
    struct watcher *prev, *next;
};

static struct {
    struct watcher *first;
    size_t count;
} watchers;

static void watcher_free(struct watcher *watcher)
{
    for (char **project = watcher->projects; project != NULL && *project != NULL; project++) {
        free(*project);
    }
    free(watcher->projects);
    free(watcher->project);
    free(watcher->instance);
    token_watch_free(watcher->token);
    own_operations_free(watcher->awaited);
    rpc_call_unref(watcher->call);
    free(watcher);
}

static void watcher_unref(struct watcher *watcher)
{
    if (atomic_fetch_sub(&watcher->references, 1) == 1) {
        watcher_free(watcher);
    }
}

static int wants_logging(const struct watcher *watcher)
{
    return watcher->filter.admin && (watcher->filter.types & EVENT_LOGGING) != 0;
}

static void watcher_remove_locked(struct watcher *watcher)
{
    if (watcher->prev != NULL) {
        watcher->prev->next = watcher->next;
    } else {
        watchers.first = watcher->next;
    }
    if (watcher->next != NULL) {
        watcher->next->prev = watcher->prev;
    }
    watcher->listed = false;
    watchers.count--;
    event_logging_watchers(-wants_logging(watcher));
}

static void on_watch_done(struct rpc_call *call, void *ud)
{
    struct watcher *watcher = ud;
    events__lock();
    bool listed = watcher->listed;
    if (listed) {
        watcher_remove_locked(watcher);
    }
    events__unlock();
    if (listed) {
        rpc_finish(call, NULL, STATUS_CANCELLED, NULL);
        watcher_unref(watcher);
    }
    watcher_unref(watcher);
}

/* The number from which a watcher that has received everything so far can resume. It may be ahead of this member. */
static uint64_t position_locked(const struct watcher *watcher)
{
    uint64_t last = 0;
    events__place_locked(&last);
    return watcher->after > last ? watcher->after : last;
}

/* An event that is local to this member carries the stream's position, because resuming from 0 would skip events.
 * A guest learns nothing about the cluster, not even its own name and project. */
static int send_event(const struct watcher *watcher, const Covey__V1__Event *event, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (str_eq(event->type, EVENT_SHARED_TYPE)) {
        event = events__unshare(&watcher->filter, event, &arena);
    }
    Covey__V1__Event plain = *event;
    if (plain.number == 0) {
        plain.number = position_locked(watcher);
    }
    if (watcher->instance != NULL) {
        plain.project = plain.instance = plain.location = "";
    }
    if (watcher->instance == NULL && rpc_role_in(rpc_caller(watcher->call), event->project) < RPC_ROLE_OPERATOR) {
        plain.metadata = redact_event_metadata(event, &arena);
    }
    plain.lifecycle = events__lifecycle_of(event, &arena);
    return rpc_try_send(watcher->call, &plain.base, err);
}

/* A client that receives no events could not resume once its last one has left the ring. */
static int pass_by(struct watcher *watcher, const Covey__V1__Event *event, struct error *err)
{
    if (!watcher->wants_positions || event->number == 0) {
        return STATUS_OK;
    }
    watcher->passed_by++;
    if (watcher->passed_by < PASSED_BY_MAX) {
        return STATUS_OK;
    }
    watcher->passed_by = 0;
    Covey__V1__Event position = COVEY__V1__EVENT__INIT;
    position.number = event->number;
    return rpc_try_send(watcher->call, &position.base, err);
}

void watchers__tell_locked(const Covey__V1__Event *event, struct watcher **slow)
{
    struct watcher *next;
    for (struct watcher *watcher = watchers.first; watcher != NULL; watcher = next) {
        next = watcher->next;
        struct error err = ERROR_INIT;
        if (!watcher->stands || (event->number != 0 && event->number <= watcher->after)) {
            continue;
        }
        int status = STATUS_OK;
        if (!event_matches(&watcher->filter, event)) {
            status = pass_by(watcher, event, &err);
        } else if (token_watch_passes(watcher->token, event)) {
            own_operations_follow(watcher->awaited, event);
            status = send_event(watcher, event, &err);
        } else {
            watcher->wants_positions = false; /* the client must resume before this event, with its next token */
        }
        if (status != STATUS_OK) {
            watcher_remove_locked(watcher);
            watcher->next = *slow;
            *slow = watcher;
        }
    }
}

struct watcher *watchers__take_locked(void)
{
    struct watcher *all = watchers.first;
    for (struct watcher *watcher = all; watcher != NULL; watcher = watcher->next) {
        watcher->listed = false;
        event_logging_watchers(-wants_logging(watcher));
    }
    watchers.first = NULL;
    watchers.count = 0;
    return all;
}

/* The first message confirms that the watch is established, and has the number after which the stream starts. */
static int send_greeting(struct watcher *watcher, uint64_t last, struct error *err)
{
    Covey__V1__Event hello = COVEY__V1__EVENT__INIT;
    hello.number = watcher->after != 0 ? watcher->after : last;
    watcher->stands = true;
    return rpc_try_send(watcher->call, &hello.base, err);
}

void watchers__greet_locked(uint64_t last, struct watcher **slow)
{
    struct watcher *next;
    for (struct watcher *watcher = watchers.first; watcher != NULL; watcher = next) {
        next = watcher->next;
        if (!watcher->stands && send_greeting(watcher, last, ERROR_IGNORED) != STATUS_OK) {
            watcher_remove_locked(watcher);
            watcher->next = *slow;
            *slow = watcher;
        }
    }
}

static void end_with(struct watcher *watcher, const struct error *err)
{
    while (watcher != NULL) {
        struct watcher *next = watcher->next;
        log_info("events.end", "user=%s text=\"%s\"", rpc_caller(watcher->call)->username, err->text);
        rpc_finish(watcher->call, NULL, err->code, err);
        watcher_unref(watcher);
        watcher = next;
    }
}

void watchers__end(struct watcher *watcher, enum status code, const char *why)
{
    struct error err = ERROR_INIT;
    error_set(&err, code, "%s", why);
    end_with(watcher, &err);
}

void watchers__end_slow(struct watcher *slow)
{
    watchers__end(slow, STATUS_RESOURCE_EXHAUSTED, "the watcher cannot keep up with the events");
}

bool watchers__any_locked(void)
{
    return watchers.first != NULL;
}

/* Removes the matching watchers from the list, and returns them as a chain. */
static struct watcher *take_matching_locked(bool (*matches)(const struct watcher *watcher))
{
    struct watcher *taken = NULL, *next;
    for (struct watcher *watcher = watchers.first; watcher != NULL; watcher = next) {
        next = watcher->next;
        if (matches(watcher)) {
            watcher_remove_locked(watcher);
            watcher->next = taken;
            taken = watcher;
        }
    }
    return taken;
}

static bool has_resumed(const struct watcher *watcher)
{
    return watcher->after != 0;
}

struct watcher *watchers__take_resumed_locked(void)
{
    return take_matching_locked(has_resumed);
}

static bool has_expired(const struct watcher *watcher)
{
    return token_watch_is_over(watcher->token);
}

void token_watches_end_expired(void)
{
    events__lock();
    struct watcher *over = take_matching_locked(has_expired);
    events__unlock();
    watchers__end(over, STATUS_UNAUTHENTICATED, "the OIDC token of this event stream has expired");
}

static bool is_over_rest(const struct rpc_call *call)
{
    return rpc_metadata(call, "covey-caller-protocol") != NULL;
}

static bool can_resume(const struct rpc_call *call, const Covey__V1__WatchRequest *request)
{
    return !is_over_rest(call) || request->numbered;
}

static bool types_need_leader(unsigned types)
{
    return types != EVENT_LOGGING;
}

static int refuse_leaderless(struct error *err)
{
    return error_because(err, CAUSE_NO_LEADER, STATUS_UNAVAILABLE,
                         "no available leader: this member does not receive the cluster's events. Use another member, "
                         "or watch only the type logging");
}

/* lxc aborts a command when its watch ends, although an `exec` continues without a leader. */
static bool has_waited_for_leader(const struct watcher *watcher)
{
    if (watcher->awaited == NULL) {
        return watcher->needs_leader;
    }
    return leader_contact_is_lost_for(PLAIN_WATCH_LEADERLESS_MS) &&
           time_mono_ms() - watcher->opened_ms >= PLAIN_WATCH_LEADERLESS_MS &&
           !own_operations_are_running(watcher->awaited);
}

void watchers_end_leaderless(void)
{
    if (!leader_contact_is_lost()) {
        return;
    }
    struct error err = ERROR_INIT;
    refuse_leaderless(&err);
    events__lock();
    struct watcher *over = take_matching_locked(has_waited_for_leader);
    events__unlock();
    end_with(over, &err);
}

/* ---- covey.v1.Events ---- */

static struct watcher *watcher_create(struct rpc_call *call, const Covey__V1__WatchRequest *request, unsigned types)
{
    const struct caller *caller = rpc_caller(call);
    struct watcher *watcher = xcalloc(1, sizeof *watcher);
    atomic_init(&watcher->references, 2);
    watcher->call = call;
    watcher->recent = request->recent;
    watcher->wants_positions = request->after != 0;
    watcher->project = xstrdup(project_or_default(request->project));
    watcher->needs_leader = types_need_leader(types);
    watcher->opened_ms = time_mono_ms();
    if (watcher->needs_leader && !can_resume(call, request)) {
        watcher->awaited = own_operations_create(caller);
    }
    watcher->token = token_watch_create(caller, can_resume(call, request));
    if (caller->restricted) {
        size_t count = 0;
        while (caller->projects != NULL && caller->projects[count] != NULL) {
            count++;
        }
        watcher->projects = xcalloc(count + 1, sizeof *watcher->projects);
        for (size_t i = 0; i < count; i++) {
            watcher->projects[i] = xstrdup(caller->projects[i]);
        }
    }
    watcher->filter = (struct event_filter){.types = types,
                                            .admin = !caller->restricted && caller->class != CALLER_NONE,
                                            .server_viewer = rpc_views_server(caller),
                                            .all_projects = request->all_projects,
                                            .project = watcher->project,
                                            .projects = watcher->projects};
    return watcher;
}

static int refuse_resume(uint64_t from, struct error *err)
{
    return error_because(err, CAUSE_EXPIRED, STATUS_OUT_OF_RANGE,
                         "events after number %" PRIu64 " are no longer available", from);
}

/* Returns the newest stored events that match the watcher, oldest first. */
static void find_recent_locked(const struct watcher *watcher, struct arena *arena, Covey__V1__Event ***list,
                               size_t *count)
{
    size_t total = 0, bytes = 0;
    events__kept_locked(events__oldest_locked(), arena, list, &total);
    total = events__drop_former(&watcher->filter, *list, total);
    size_t first = total;
    for (size_t i = total; i-- > 0 && total - first < watcher->recent;) {
        if (!event_matches(&watcher->filter, (*list)[i])) {
            continue;
        }
        bytes += protobuf_c_message_get_packed_size(&(*list)[i]->base);
        if (bytes > RPC_STREAM_QUEUE_BYTES_MAX / 2) {
            break;
        }
        (*list)[--first] = (*list)[i];
    }
    *list += first;
    *count = total - first;
}

/* Sends the stored events after `from` and registers the watcher under one lock, so that no event is missed. */
static int start_locked(struct watcher *watcher, uint64_t from, struct error *err)
{
    struct arena arena;
    Covey__V1__Event **list = NULL;
    size_t count = 0;
    uint64_t last = 0;
    const bool placed = events__place_locked(&last);
    if (watchers.count >= EVENTS_WATCHERS_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "more than %d event watchers", EVENTS_WATCHERS_MAX);
    }
    if (from != 0 && !placed) {
        return error_set(err, STATUS_UNAVAILABLE, "This member cannot resume events before it has reached a leader");
    }
    arena_init(&arena);
    int status = STATUS_OK;
    watcher->after = from;
    if (from != 0 && (!events__kept_locked(from, &arena, &list, &count) ||
                      events__drop_former(&watcher->filter, list, count) < count)) {
        status = refuse_resume(from, err);
    }
    if (from == 0 && placed && watcher->recent > 0) {
        find_recent_locked(watcher, &arena, &list, &count);
    }
    if (status == STATUS_OK && placed) {
        status = send_greeting(watcher, last, err);
    }
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        status = event_matches(&watcher->filter, list[i]) ? send_event(watcher, list[i], err)
                                                          : pass_by(watcher, list[i], err);
    }
    arena_clear(&arena);
    if (status == STATUS_OK) {
        watcher->next = watchers.first;
        if (watcher->next != NULL) {
            watcher->next->prev = watcher;
        }
        watchers.first = watcher;
        watchers.count++;
        watcher->listed = true;
        event_logging_watchers(wants_logging(watcher));
    }
    return status;
}

/* Takes ownership of the watcher. On error the call ends with that error. */
static int watcher_start(struct watcher *watcher, uint64_t from, struct error *err)
{
    struct rpc_call *call = watcher->call;
    events__lock();
    int status = start_locked(watcher, from, err);
    events__unlock();
    if (status != STATUS_OK) {
        watcher->call = rpc_call_ref(call); /* the caller keeps its own reference */
        watcher_free(watcher);
        return status;
    }
    rpc_call_on_done(call, on_watch_done, watcher);
    return RPC_LATER;
}

static int read_nothing(struct sql *sql, void *ud, struct error *err)
{
    return STATUS_OK;
}

static bool is_ahead(uint64_t number)
{
    uint64_t start = 0;
    return !events_follow(number, &start) && number > events_last();
}

/* Returns whether this member has led without a break since before the call, so that no member has later events. */
static bool has_newest_events(void)
{
    const uint64_t term = daemon_leading_term(the_daemon);
    return term != 0 &&
           daemon_read(the_daemon, DB_LINEARIZABLE, read_nothing, NULL, NULL, ERROR_IGNORED) == STATUS_OK &&
           daemon_leading_term(the_daemon) == term;
}

/* Starts the same watch on the leader, and fails only if the leader refuses the number. */
static int check_number_on_leader(uint64_t leader, uint64_t from, struct arena *arena, struct error *err)
{
    Covey__V1__WatchRequest request = COVEY__V1__WATCH_REQUEST__INIT;
    request.type = "lifecycle";
    request.from = from;
    struct rpc_channel *channel = member_channel(the_daemon, leader, ERROR_IGNORED);
    if (channel == NULL) {
        return STATUS_OK;
    }
    struct rpc_call *watch = rpc_open(channel, "covey.v1.Events", "Watch", &request.base,
                                      &(struct rpc_options){.timeout_ms = LEADER_WAIT_MS}, ERROR_IGNORED);
    rpc_channel_unref(channel);
    if (watch == NULL) {
        return STATUS_OK;
    }
    ProtobufCMessage *greeting = NULL;
    struct error why = ERROR_INIT;
    const bool ended = rpc_recv(watch, &greeting, arena, ERROR_IGNORED) == STATUS_OUT_OF_RANGE;
    const bool refused = ended && rpc_status(watch, &why) == STATUS_OUT_OF_RANGE;
    rpc_cancel(watch);
    rpc_call_unref(watch);
    return refused ? error_because(err, CAUSE_EXPIRED, STATUS_OUT_OF_RANGE, "%s", why.text) : STATUS_OK;
}

/* A watch would silently skip all events up to a number from another history. A member may lag behind its client, so
 * only a standalone server or the leader can recognize such a number. Without their answer, the number is accepted. */
static int check_number(struct rpc_call *call, uint64_t from, struct error *err)
{
    if (!is_ahead(from)) {
        return STATUS_OK;
    }
    if (!daemon_clustered(the_daemon) || (has_newest_events() && is_ahead(from))) {
        return error_because(err, CAUSE_EXPIRED, STATUS_OUT_OF_RANGE,
                             "events after number %" PRIu64 " are no longer available: the number is ahead of the "
                             "newest event, so it comes from another cluster or from before a restore",
                             from);
    }
    const uint64_t leader = daemon_leader_id(the_daemon);
    if (leader == 0 || leader == daemon_id(the_daemon) || rpc_caller(call)->class == CALLER_MEMBER) {
        return STATUS_OK;
    }
    return check_number_on_leader(leader, from, rpc_arena(call), err);
}

/* A project may be watched before its creation and after its deletion, but some names never belong to a project. */
static int check_project(const char *project, struct error *err)
{
    struct error why = ERROR_INIT;
    if (project_name_check(project_or_default(project), &why) != STATUS_OK) {
        return error_invalid(err, "project", "%s", why.text);
    }
    return STATUS_OK;
}

static int watch_events(struct rpc_call *call, const Covey__V1__WatchRequest *request, Covey__V1__Event **response,
                        struct error *err, void *ud)
{
    unsigned types = 0;
    if (event_types_parse(request->type, &types, err) != STATUS_OK) {
        return err->code;
    }
    const uint64_t from = request->after != 0 ? request->after : request->from;
    if (request->from != 0 && request->from != from) {
        return error_invalid(err, "after", "The fields after and from must not have different values");
    }
    if ((!request->all_projects && check_project(request->project, err) != STATUS_OK) ||
        check_number(call, from, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (types_need_leader(types) && can_resume(call, request) && leader_contact_is_lost()) {
        return refuse_leaderless(err);
    }
    /* Clients abort a command when its event stream ends, so a group's other projects must not disturb the stream. */
    if (rpc_caller(call)->permissions != NULL && !request->all_projects) {
        rpc_call_needs_project(call, project_or_default(request->project));
    }
    return watcher_start(watcher_create(call, request, types), from, err);
}

int events_watch_guest(struct rpc_call *call, const char *project, const char *instance, const char *types,
                       struct error *err)
{
    struct watcher *watcher = xcalloc(1, sizeof *watcher);
    atomic_init(&watcher->references, 2);
    watcher->call = call;
    watcher->project = xstrdup(project);
    watcher->instance = xstrdup(instance);
    watcher->filter = (struct event_filter){
        .types = event_guest_types(types), .project = watcher->project, .instance = watcher->instance};
    return watcher_start(watcher, 0, err);
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_Events, Watch, watch_events),
};

void watchers__start(void)
{
    rpc_bind("covey.v1.Events", bindings, countof(bindings), NULL);
}
