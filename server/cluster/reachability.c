/* See reachability.h. The results live in the leader's memory and end with its term. */
#include "reachability.h"

#include "cluster.h"
#include "server/agent/system/conditions.h"
#include "server/agent/system/tcp_probe.h"
#include "server/core/base/background_task.h"
#include "server/core/base/keys.h"
#include "server/model/advice.h"
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

enum {
    PROBES_PER_THRESHOLD = 2,          /* in cluster.offline_threshold, */
    PROBE_INTERVAL_MS_MAX = 10000,     /* but at least this often */
    FAILURES_MIN = 2,                  /* of an unreachable member, one after another */
    FAILING_MS_MIN = 2 * TCP_PROBE_MS, /* from the start of the first of them to the end of the last */
};

struct contact {
    uint64_t id;
    char address[ADDRESS_MAX];
    int64_t probed_ms; /* when the latest probe began; 0 if there was none */
    unsigned failures;
    int64_t failing_since_ms;
    const char *failure; /* static */
    bool unreachable;
    UT_hash_handle hh;
};

static struct {
    pthread_mutex_t lock; /* protects `term` and `contacts`; no other lock is taken while it is held */
    uint64_t term;
    struct contact *contacts;
    atomic_bool round_due;  /* the next pass probes all members */
    int64_t round_after_ms; /* when all members are probed next; belongs to the controller thread */
    uint64_t clean_term;    /* in which the last result was complete and empty, or 0; likewise */
} reach = {.lock = PTHREAD_MUTEX_INITIALIZER};

struct round { /* the probes that run at the same time */
    struct arena arena;
    uint64_t term;
    uint64_t *ids;
    struct tcp_probe *probes;
    size_t count;
};

/* Returns a copy of the member's record, which is zero if this leader has none. */
static struct contact read_contact(uint64_t id)
{
    const uint64_t term = daemon_leading_term(the_daemon);
    struct contact *found = NULL;
    pthread_mutex_lock(&reach.lock);
    HASH_FIND(hh, reach.contacts, &id, sizeof id, found);
    const struct contact copy = found != NULL && reach.term == term ? *found : (struct contact){0};
    pthread_mutex_unlock(&reach.lock);
    return copy;
}

bool member_unreachable(uint64_t id)
{
    return read_contact(id).unreachable;
}

bool member_missed_probe(uint64_t id)
{
    return read_contact(id).failures > 0;
}

char *member_unreachable_text(uint64_t id, struct arena *arena)
{
    const struct contact contact = read_contact(id);
    if (!contact.unreachable) {
        return NULL;
    }
    return arena_printf(arena, "The leader cannot connect to %s (%s)", contact.address, contact.failure);
}

/* ---- probes ---- */

static void forget_all_locked(void)
{
    struct contact *contact = reach.contacts;
    HASH_CLEAR(hh, reach.contacts); /* frees the table only; the entries stay linked */
    while (contact != NULL) {
        struct contact *next = contact->hh.next;
        free(contact);
        contact = next;
    }
}

/* Returns NULL if a later term has begun. */
static struct contact *get_contact_locked(uint64_t term, uint64_t id)
{
    struct contact *contact = NULL;
    if (term != reach.term) {
        return NULL;
    }
    HASH_FIND(hh, reach.contacts, &id, sizeof id, contact);
    if (contact == NULL) {
        contact = xcalloc(1, sizeof *contact);
        contact->id = id;
        HASH_ADD(hh, reach.contacts, id, sizeof contact->id, contact);
    }
    return contact;
}

static void count_failure(struct contact *contact, const struct tcp_probe *probe, int64_t began_ms)
{
    if (contact->failures == 0) {
        contact->failing_since_ms = began_ms;
    }
    if (contact->failures < FAILURES_MIN) {
        contact->failures++;
    }
    if (!contact->unreachable) { /* the condition's cause must be stable */
        contact->failure = probe->failure;
        contact->unreachable =
            contact->failures >= FAILURES_MIN && time_mono_ms() - contact->failing_since_ms >= FAILING_MS_MIN;
    }
}

static bool is_connected_since(uint64_t id, int64_t since_ms)
{
    const int64_t elapsed_ms = time_mono_ms() - since_ms;
    return attach_member_connected_ms(id) >= elapsed_ms;
}

static void record_probe(uint64_t term, uint64_t id, const struct tcp_probe *probe, int64_t began_ms)
{
    /* A failure counts only if the member was there during the whole probe. Otherwise the member may have restarted or
     * lost its network, which is a matter for liveness. */
    const bool present = attach_member_ready(id) && is_connected_since(id, began_ms);
    pthread_mutex_lock(&reach.lock);
    struct contact *contact = get_contact_locked(term, id);
    if (contact == NULL || contact->probed_ms > began_ms) {
        pthread_mutex_unlock(&reach.lock);
        return;
    }
    const bool was_unreachable = contact->unreachable;
    const bool moved = !str_eq(contact->address, probe->address);
    if (moved || probe->outcome == TCP_PROBE_CONNECTED || (!present && !was_unreachable)) {
        contact->failures = 0;
        contact->unreachable = false;
    }
    (void)snprintf(contact->address, sizeof contact->address, "%s", probe->address); /* canonical addresses fit */
    contact->probed_ms = began_ms;
    if (probe->failure != NULL && present) {
        count_failure(contact, probe, began_ms);
    }
    const bool unreachable = contact->unreachable;
    pthread_mutex_unlock(&reach.lock);
    if (unreachable != was_unreachable) {
        log_info("member.reachability", "address=%s reachable=%d", probe->address, !unreachable);
    }
}

static bool is_running(void)
{
    return background_pause(0);
}

static void run_round(struct round *round)
{
    const int64_t began_ms = time_mono_ms();
    tcp_probe_each(round->probes, round->count, is_running);
    for (size_t i = 0; i < round->count; i++) {
        record_probe(round->term, round->ids[i], &round->probes[i], began_ms);
    }
}

static void round_destroy(struct round *round)
{
    arena_clear(&round->arena);
    free(round);
}

/* Besides the rounds for all, a member is probed when it has connected again, and for as long as probes fail. */
static bool needs_probe(const Covey__Internal__V1__ViewMember *member, bool all)
{
    if (member->id == daemon_id(the_daemon) || member->state == MEMBER_PENDING || !attach_member_ready(member->id)) {
        return false;
    }
    const struct contact contact = read_contact(member->id);
    return all || contact.failures > 0 || !is_connected_since(member->id, contact.probed_ms);
}

static uint64_t follow_term(void)
{
    pthread_mutex_lock(&reach.lock);
    const uint64_t known = reach.term;
    pthread_mutex_unlock(&reach.lock);
    const uint64_t term = daemon_leading_term(the_daemon);
    pthread_mutex_lock(&reach.lock);
    if (term != known && reach.term == known) {
        reach.term = term;
        forget_all_locked();
    }
    pthread_mutex_unlock(&reach.lock);
    return term;
}

static struct round *round_create(const struct view *view, bool all)
{
    struct round *round = xcalloc(1, sizeof *round);
    arena_init(&round->arena);
    round->term = follow_term();
    round->ids = arena_alloc(&round->arena, (view->message->n_members + 1) * sizeof *round->ids);
    round->probes = arena_alloc(&round->arena, (view->message->n_members + 1) * sizeof *round->probes);
    for (size_t i = 0; i < view->message->n_members && round->term != 0; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        char moved_to[ADDRESS_MAX];
        if (!needs_probe(member, all)) {
            continue;
        }
        attach_address(member->id, moved_to);
        const char *address = moved_to[0] != '\0' ? moved_to : member->address;
        round->ids[round->count] = member->id;
        round->probes[round->count++] = (struct tcp_probe){.address = arena_strdup(&round->arena, address)};
    }
    return round;
}

static void probe_members(bool all)
{
    const struct view *view = view_get();
    struct round *round = round_create(view, all);
    view_unref(view);
    run_round(round);
    round_destroy(round);
}

void reachability_refresh(void)
{
    probe_members(true);
}

/* ---- the controller's tick ---- */

static void forget_contact(uint64_t id)
{
    struct contact *contact = NULL;
    pthread_mutex_lock(&reach.lock);
    HASH_FIND(hh, reach.contacts, &id, sizeof id, contact);
    if (contact != NULL) {
        HASH_DEL(reach.contacts, contact);
    }
    pthread_mutex_unlock(&reach.lock);
    free(contact);
}

/* Forgets the members that were removed or have gone offline. */
static void forget_absent(const struct view *view)
{
    size_t count = 0;
    pthread_mutex_lock(&reach.lock);
    uint64_t *ids = xcalloc(HASH_COUNT(reach.contacts) + 1, sizeof *ids);
    for (const struct contact *contact = reach.contacts; contact != NULL; contact = contact->hh.next) {
        ids[count++] = contact->id;
    }
    pthread_mutex_unlock(&reach.lock);
    for (size_t i = 0; i < count; i++) {
        const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, ids[i]);
        if (member == NULL || !member->online) {
            forget_contact(ids[i]);
        }
    }
    free(ids);
}

static bool awaits_probe(const Covey__Internal__V1__ViewMember *member)
{
    const struct contact contact = read_contact(member->id);
    return member->online && member->state != MEMBER_PENDING && member->id != daemon_id(the_daemon) &&
           (contact.probed_ms == 0 || contact.failures > 0);
}

static void report_conditions(const struct view *view)
{
    struct arena arena;
    arena_init(&arena);
    struct condition *list = NULL;
    size_t count = 0;
    bool is_complete = true;
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        const char *text = member_unreachable_text(member->id, &arena);
        if (text == NULL) {
            is_complete = is_complete && !awaits_probe(member);
            continue;
        }
        list = arena_grow(&arena, list, count, sizeof *list);
        list[count++] = (struct condition){
            .kind = WARNING_MEMBER_UNREACHABLE,
            .object = CONDITION_MEMBER,
            .name = member->name,
            .by_leader = true,
            .member = member->id,
            .cause = arena_printf(&arena, "%s, although %s is running. Its instances cannot be managed.", text,
                                  member->name),
            .advice = advise(&arena, "Open TCP port %s in the firewall of %s, and check that %s has this address.",
                             strrchr(member->address, ':') + 1, member->name, member->name)};
    }
    const uint64_t term = daemon_leading_term(the_daemon);
    if (count > 0 || reach.clean_term != term) {
        conditions_replace_so_far(WARNING_MEMBER_UNREACHABLE, list, count, is_complete);
        reach.clean_term = count == 0 && is_complete ? term : 0;
    }
    arena_clear(&arena);
}

static int64_t probe_in_background(void *ud)
{
    probe_members(atomic_exchange(&reach.round_due, false));
    return BACKGROUND_DONE;
}

static bool has_due_probe(const struct view *view)
{
    const int64_t now_ms = time_mono_ms();
    if (now_ms >= reach.round_after_ms) {
        const int64_t interval_ms = config_int("cluster.offline_threshold") * 1000 / PROBES_PER_THRESHOLD;
        reach.round_after_ms = now_ms + (interval_ms < PROBE_INTERVAL_MS_MAX ? interval_ms : PROBE_INTERVAL_MS_MAX);
        atomic_store(&reach.round_due, true);
    }
    for (size_t i = 0; i < view->message->n_members; i++) {
        if (needs_probe(view->message->members[i], atomic_load(&reach.round_due))) {
            return true;
        }
    }
    return false;
}

void reachability_check(void)
{
    static struct background_task task = {.name = "reachability", .run = probe_in_background};
    const struct view *view = view_get();
    forget_absent(view);
    report_conditions(view);
    if (!background_task_running(&task) && has_due_probe(view)) {
        (void)background_task_request(&task); /* the next tick tries again */
    }
    view_unref(view);
}
