/* See outcomes.h. */
#include "outcomes.h"

#include "proto/core/cleanup.h"
#include <pthread.h>

struct stored_outcome {
    char *project, *name, *text;
    enum boot_state state;
};

static struct {
    pthread_mutex_t lock; /* protects the rest */
    struct stored_outcome *list;
    size_t count;
} outcomes = {.lock = PTHREAD_MUTEX_INITIALIZER};

static char *describe(const char *project, const char *name, enum boot_state state, const char *reason)
{
    AUTO(free_memory)
    char *title = str_eq(project, "default") ? xstrdup(name) : xasprintf("%s of project %s", name, project);
    switch (state) {
    case BOOT_STARTED:
        return xasprintf("Instance %s was started without quorum.", title);
    case BOOT_SKIPPED:
        return xasprintf("Instance %s is not started without quorum, because %s.", title, reason);
    case BOOT_FAILED:
        return xasprintf("Instance %s has failed to start without quorum: %s. The start is repeated.", title, reason);
    default:
        return xasprintf("Instance %s is about to start without quorum, unless another member objects.", title);
    }
}

static struct stored_outcome *find_or_add(const char *project, const char *name)
{
    for (size_t i = 0; i < outcomes.count; i++) {
        if (str_eq(outcomes.list[i].name, name) && str_eq(outcomes.list[i].project, project)) {
            return &outcomes.list[i];
        }
    }
    outcomes.list = xrealloc(outcomes.list, (outcomes.count + 1) * sizeof *outcomes.list);
    outcomes.list[outcomes.count] = (struct stored_outcome){.project = xstrdup(project), .name = xstrdup(name)};
    return &outcomes.list[outcomes.count++];
}

void boot__set_outcome(const char *project, const char *name, enum boot_state state, const char *reason)
{
    AUTO(free_memory) char *text = describe(project, name, state, reason);
    pthread_mutex_lock(&outcomes.lock);
    struct stored_outcome *one = find_or_add(project, name);
    const bool is_new = !str_eq(one->text, text);
    free(one->text);
    one->text = xstrdup(text);
    one->state = state;
    pthread_mutex_unlock(&outcomes.lock);
    if (is_new && state != BOOT_WAITING) {
        log_info("instances.without_quorum", "instance=%s project=%s text=\"%s\"", name, project, text);
    }
}

void boot__clear_outcomes(void)
{
    pthread_mutex_lock(&outcomes.lock);
    for (size_t i = 0; i < outcomes.count; i++) {
        free(outcomes.list[i].project);
        free(outcomes.list[i].name);
        free(outcomes.list[i].text);
    }
    outcomes.count = 0;
    pthread_mutex_unlock(&outcomes.lock);
}

size_t boot_outcomes(struct arena *arena, struct boot_outcome **out)
{
    pthread_mutex_lock(&outcomes.lock);
    const size_t count = outcomes.count;
    *out = arena_alloc(arena, (count + 1) * sizeof **out);
    for (size_t i = 0; i < count; i++) {
        const struct stored_outcome *one = &outcomes.list[i];
        (*out)[i] = (struct boot_outcome){.project = arena_strdup(arena, one->project),
                                          .name = arena_strdup(arena, one->name),
                                          .state = one->state,
                                          .text = arena_strdup(arena, one->text)};
    }
    pthread_mutex_unlock(&outcomes.lock);
    return count;
}
