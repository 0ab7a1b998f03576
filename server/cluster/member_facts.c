/* The leader's side of facts.h, and the messages of both sides. */
#include "facts.h"

#include "attach_peers.h"
#include "members.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    ADDED_KEPT_MS = 60 * 1000, /* a source that a refresh has added stays, until its instance has been stored */
    NAMING_RETRY_MS = 5000,
};

static _Atomic uint64_t version;

/* ---- messages ---- */

Covey__Internal__V1__HostFacts *facts__pack(const struct host_facts *facts, uint64_t question, struct arena *arena)
{
    Covey__Internal__V1__HostFacts *message = arena_alloc(arena, sizeof *message);
    covey__internal__v1__host_facts__init(message);
    message->question = question;
    message->known = facts != NULL;
    message->n_facts = facts != NULL ? facts->count : 0;
    message->facts = arena_alloc(arena, (message->n_facts + 1) * sizeof(void *));
    for (size_t i = 0; i < message->n_facts; i++) {
        const struct host_fact *fact = &facts->items[i];
        Covey__Internal__V1__HostFact *one = message->facts[i] = arena_alloc(arena, sizeof *one);
        covey__internal__v1__host_fact__init(one);
        one->kind = fact->kind;
        one->traits = fact->traits;
        one->name = (ProtobufCBinaryData){strlen(fact->name), (uint8_t *)arena_strdup(arena, fact->name)};
    }
    return message;
}

struct host_facts *facts__unpack(const Covey__Internal__V1__HostFacts *message)
{
    if (!message->known) {
        return NULL;
    }
    struct arena arena;
    arena_init(&arena);
    struct host_fact *list = arena_alloc(&arena, (message->n_facts + 1) * sizeof *list);
    for (size_t i = 0; i < message->n_facts; i++) {
        const Covey__Internal__V1__HostFact *one = message->facts[i];
        const char *name = one->name.len > 0 ? arena_strndup(&arena, (const char *)one->name.data, one->name.len) : "";
        list[i] = (struct host_fact){(enum source_kind)one->kind, one->traits, name};
    }
    struct host_facts *facts = host_facts_create(list, message->n_facts);
    arena_clear(&arena);
    return facts;
}

/* ---- the streams; the caller holds attach.lock ---- */

void attach__take_facts(struct peer *peer, const Covey__Internal__V1__MemberReport *report)
{
    if (report->sequence <= 1) {
        peer->facts.asked = 0;
        peer->facts.is_reported = report->facts != NULL;
    } else if (report->facts == NULL) {
        return;
    }
    host_facts_unref(peer->facts.set);
    peer->facts.set = report->facts != NULL ? facts__unpack(report->facts) : NULL;
    atomic_fetch_add(&version, 1);
    peer->facts.answer = report->facts != NULL ? report->facts->question : 0;
    pthread_cond_broadcast(&attach.reported);
}

Covey__Internal__V1__HostFacts *attach__next_question(struct peer *peer, struct arena *arena)
{
    if (!peer->facts.is_reported || attach.sources.set == NULL || peer->facts.asked == attach.sources.question) {
        return NULL;
    }
    peer->facts.asked = attach.sources.question;
    return facts__pack(attach.sources.set, attach.sources.question, arena);
}

void attach__forget_sources(void)
{
    host_facts_unref(attach.sources.set);
    host_facts_unref(attach.sources.added);
    attach.sources = (struct named_sources){0};
    /* A member may still send its answer to another leader's question, which must not pass for one of ours. */
    random_bytes(&attach.sources.question, sizeof attach.sources.question);
    attach.sources.question >>= 1;
}

/* Returns the union. `set` may be NULL. */
static struct host_facts *unite(const struct host_facts *set, const struct host_fact *more, size_t more_count)
{
    const size_t count = set != NULL ? set->count : 0;
    struct host_fact *all = xcalloc(count + more_count + 1, sizeof *all);
    for (size_t i = 0; i < count + more_count; i++) {
        all[i] = i < count ? set->items[i] : more[i - count];
    }
    struct host_facts *united = host_facts_create(all, count + more_count);
    free(all);
    if (united->count > FACT_SOURCES_MAX) {
        log_warn("host.facts", "sources=%zu max=%d text=\"the others are not known\"", united->count, FACT_SOURCES_MAX);
        united->count = FACT_SOURCES_MAX;
    }
    return united;
}

/* Takes the reference to `sources`. */
static void ask_members(struct host_facts *sources)
{
    host_facts_unref(attach.sources.set);
    attach.sources.set = sources;
    own_facts__ask(host_facts_ref(sources), ++attach.sources.question);
    attach.generation++;
    attach.awaited = true;
    pthread_cond_broadcast(&attach.changed);
}

static bool answers(uint64_t answer, uint64_t question)
{
    return answer >= question && answer <= attach.sources.question;
}

static bool all_have_answered(uint64_t question)
{
    const struct own_facts own = own_facts__get();
    host_facts_unref(own.facts);
    const int64_t now_ms = time_mono_ms();
    for (const struct peer *peer = attach.peers; peer != NULL; peer = peer->hh.next) {
        const bool reports = peer->call != NULL && peer->facts.is_reported;
        if ((reports || peer->expected) && now_ms - peer->last_seen_ms < REPORT_FRESH_MS &&
            peer->id != daemon_id(attach.daemon) && !answers(peer->facts.answer, question)) {
            return false;
        }
    }
    return answers(own.answer, question);
}

/* ---- interface ---- */

uint64_t members_facts_version(void)
{
    return atomic_load(&version);
}

void attach__own_facts_changed(void)
{
    atomic_fetch_add(&version, 1);
    pthread_mutex_lock(&attach.lock);
    pthread_cond_broadcast(&attach.reported);
    pthread_mutex_unlock(&attach.lock);
}

void members_facts(const uint64_t *members, size_t count, struct host_facts **out)
{
    const uint64_t self = daemon_id(attach.daemon);
    pthread_mutex_lock(&attach.lock);
    for (size_t i = 0; i < count; i++) {
        const struct peer *peer = attach__find(members[i]);
        if (members[i] == self) {
            out[i] = own_facts__get().facts;
        } else {
            out[i] = peer != NULL ? host_facts_ref(peer->facts.set) : NULL;
        }
    }
    pthread_mutex_unlock(&attach.lock);
}

void members_name_sources(const struct host_fact *sources, size_t count)
{
    pthread_mutex_lock(&attach.lock);
    struct named_sources *named = &attach.sources;
    if (time_mono_ms() - named->added_ms >= ADDED_KEPT_MS) {
        host_facts_unref(named->added);
        named->added = NULL;
    }
    named->due_ms = named->added != NULL ? named->added_ms + ADDED_KEPT_MS : INT64_MAX;
    struct host_facts *set = unite(named->added, sources, count);
    if (attach.leading && !host_facts_equal(set, named->set)) {
        ask_members(set);
    } else {
        host_facts_unref(set);
    }
    pthread_mutex_unlock(&attach.lock);
}

bool members_sources_are_due(void)
{
    const int64_t now_ms = time_mono_ms();
    pthread_mutex_lock(&attach.lock);
    const bool is_due = now_ms >= attach.sources.due_ms;
    if (is_due) {
        attach.sources.due_ms = now_ms + NAMING_RETRY_MS;
    }
    pthread_mutex_unlock(&attach.lock);
    return is_due;
}

/* The caller holds attach.lock. */
static void keep_added(const struct host_fact *sources, size_t count)
{
    struct named_sources *named = &attach.sources;
    struct host_facts *added = unite(named->added, sources, count);
    if (named->added == NULL) { /* later ones do not prolong the time, or the list could grow for ever */
        named->added_ms = time_mono_ms();
    }
    host_facts_unref(named->added);
    named->added = added;
    if (named->due_ms > named->added_ms + ADDED_KEPT_MS) {
        named->due_ms = named->added_ms + ADDED_KEPT_MS;
    }
}

void members_refresh_facts(const struct host_fact *sources, size_t count, int64_t timeout_ms)
{
    const int64_t begin_ms = time_mono_ms();
    pthread_mutex_lock(&attach.lock);
    if (attach.leading) {
        if (count > 0) {
            keep_added(sources, count);
        }
        ask_members(unite(attach.sources.set, sources, count));
        const uint64_t question = attach.sources.question;
        while (attach.leading && !all_have_answered(question) && attach__wait_reported(begin_ms, timeout_ms)) {
        }
    }
    pthread_mutex_unlock(&attach.lock);
}
