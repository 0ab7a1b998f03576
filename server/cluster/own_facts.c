/* Looks at this host for the leader. See facts.h. The kernel announces changes of interfaces, addresses and routes. The
 * other sources are tested periodically, and whenever the leader asks. One background task does that, because a path
 * may hang. */
#include "facts.h"

#include "attach.h"
#include "server/agent/devices/host_sources.h"
#include "server/core/base/background_task.h"

enum {
    PATHS_MS = 4000,     /* between two tests of paths and addresses */
    HARDWARE_MS = 30000, /* likewise for hardware, whose search costs more */
    HUNG_MS = 10000,     /* while a pass takes longer, nothing is known about this host */
    GAP_MS = 20,         /* between two passes, because an interface is set up in several steps */
};

static int64_t look(void *ud);
static struct background_task task = {.name = "host.facts", .run = look, .gap_ms = GAP_MS};

static struct {
    pthread_mutex_t lock; /* protects all fields; no other lock is taken under it */
    struct host_facts *facts, *sources;
    uint64_t question, answer;
    uint64_t addresses; /* see digest_addresses() */
    bool watches, interfaces_changed;
    int64_t paths_ms, hardware_ms; /* when they were last tested */
    int64_t pass_ms;               /* when the running pass began, or 0 */
} own = {.lock = PTHREAD_MUTEX_INITIALIZER};

struct pass {
    struct host_facts *before, *sources;
    uint64_t question;
    bool reads_interfaces, tests_hardware;
};

static struct pass begin_pass(void)
{
    pthread_mutex_lock(&own.lock);
    const bool all = own.question != own.answer || own.facts == NULL;
    own.pass_ms = own.paths_ms = time_mono_ms();
    const struct pass pass = {.before = host_facts_ref(own.facts),
                              .sources = host_facts_ref(own.sources),
                              .question = own.question,
                              .reads_interfaces = all || own.interfaces_changed,
                              .tests_hardware = all || own.pass_ms - own.hardware_ms >= HARDWARE_MS};
    own.interfaces_changed = false;
    own.hardware_ms = pass.tests_hardware ? own.pass_ms : own.hardware_ms;
    pthread_mutex_unlock(&own.lock);
    return pass;
}

static void add_fact(struct host_fact_list *list, struct host_fact fact, struct arena *arena)
{
    list->items = arena_grow(arena, list->items, list->count, sizeof fact);
    list->items[list->count++] = fact;
}

/* Returns NULL if the interfaces cannot be read. */
static struct host_facts *collect(const struct pass *pass, struct arena *arena)
{
    struct host_fact_list list = {0};
    struct error err = ERROR_INIT;
    if (pass->reads_interfaces && host_sources_list_interfaces(&list, arena, &err) != STATUS_OK) {
        log_warn("host.facts", "error=\"%s\"", err.text);
        return NULL;
    }
    for (size_t i = 0; !pass->reads_interfaces && i < pass->before->count; i++) {
        if (pass->before->items[i].kind == SOURCE_INTERFACE || pass->before->items[i].kind == SOURCE_OWN_ADDRESS) {
            add_fact(&list, pass->before->items[i], arena);
        }
    }
    host_sources_list_cpus(&list, arena);
    struct expected_mounts mounts = {.arena = arena};
    for (size_t i = 0; pass->sources != NULL && i < pass->sources->count; i++) {
        struct host_fact fact = pass->sources->items[i];
        const bool is_due = pass->tests_hardware || fact.kind == SOURCE_PATH || fact.kind == SOURCE_ADDRESS;
        if (is_due ? host_sources_test(&fact, &mounts, arena)
                   : host_facts_find(pass->before, fact.kind, fact.name, &fact.traits)) {
            add_fact(&list, fact, arena);
        }
    }
    return host_facts_create(list.items, list.count);
}

static int64_t look(void *ud)
{
    struct arena arena;
    arena_init(&arena);
    const struct pass pass = begin_pass();
    struct host_facts *facts = collect(&pass, &arena);
    const bool changed = !host_facts_equal(facts, pass.before);
    pthread_mutex_lock(&own.lock);
    const bool is_news = changed || own.answer != pass.question;
    host_facts_unref(changed ? own.facts : facts);
    own.facts = changed ? facts : own.facts;
    own.answer = pass.question;
    own.pass_ms = 0;
    pthread_mutex_unlock(&own.lock);
    if (is_news) {
        attach_report_now();
        attach__own_facts_changed();
    }
    host_facts_unref(pass.before);
    host_facts_unref(pass.sources);
    arena_clear(&arena);
    return BACKGROUND_DONE;
}

static void note_interfaces_changed(bool is_urgent)
{
    pthread_mutex_lock(&own.lock);
    own.interfaces_changed = true;
    pthread_mutex_unlock(&own.lock);
    if (is_urgent) {
        background_task_request(&task);
    }
}

/* The host needs the interfaces that lead to the members, so a change of their addresses is one of its facts. */
static uint64_t digest_addresses(void)
{
    const struct view *view = view_get();
    uint64_t digest = 0;
    for (size_t i = 0; i < view->message->n_members; i++) {
        for (const char *c = view->message->members[i]->address; *c != '\0'; c++) {
            digest = digest * 131 + (unsigned char)*c;
        }
    }
    view_unref(view);
    return digest;
}

void own_facts_tick(void)
{
    if (!daemon_clustered(the_daemon)) {
        return;
    }
    const uint64_t addresses = digest_addresses();
    pthread_mutex_lock(&own.lock);
    own.interfaces_changed = own.interfaces_changed || addresses != own.addresses;
    own.addresses = addresses;
    const bool is_first = !own.watches;
    const bool has_work =
        own.facts == NULL || own.interfaces_changed || (own.sources != NULL && own.sources->count > 0);
    const bool is_due = is_first || (has_work && own.pass_ms == 0 && time_mono_ms() - own.paths_ms >= PATHS_MS);
    own.watches = true;
    pthread_mutex_unlock(&own.lock);
    if (is_first) {
        host_sources_watch(the_daemon->host, note_interfaces_changed);
    }
    if (is_due) {
        background_task_request(&task);
    }
}

struct own_facts own_facts__get(void)
{
    pthread_mutex_lock(&own.lock);
    const bool hangs = own.pass_ms != 0 && time_mono_ms() - own.pass_ms >= HUNG_MS;
    const struct own_facts now = {hangs ? NULL : host_facts_ref(own.facts), hangs ? own.question : own.answer};
    pthread_mutex_unlock(&own.lock);
    return now;
}

void own_facts__ask(struct host_facts *sources, uint64_t question)
{
    pthread_mutex_lock(&own.lock);
    host_facts_unref(own.sources);
    own.sources = sources;
    own.question = question;
    pthread_mutex_unlock(&own.lock);
    background_task_request(&task);
}
