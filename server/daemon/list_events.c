/* See list_events.h. Thread: the executor. */
#include "list_events.h"

#include "list_audience.h"
#include "list_changes.h"
#include "proto/core/url.h"
#include "server/core/base/project.h"
#include "server/core/base/write_observer.h"
#include "server/core/events/events.h"

#include <string.h>

/* Beyond these, one event stands for the rest. A write must fit into the log, and its events into the ring. */
enum { CHANGES_MAX = EVENTS_KEPT_MAX / 4, AUDIENCE_BYTES_MAX = 1 << 20 };

struct emitted_event {
    const char *action;
    const char *source; /* decoded */
    bool has_old_name, has_old_location;
};

static thread_local struct observed_write {
    struct arena arena;
    struct write_origin origin;
    struct list_changes changes;
    struct emitted_event *emitted; /* by the write itself */
    size_t emitted_count;
    size_t audience_bytes;
    bool is_deriving;
    struct error failure; /* of an event, which has no way to return it */
} current;

static const char *decode(const char *url)
{
    return url_decode(&current.arena, url, strlen(url));
}

static void remember_event(const Covey__V1__Event *event)
{
    current.emitted = arena_grow(&current.arena, current.emitted, current.emitted_count, sizeof *current.emitted);
    current.emitted[current.emitted_count++] =
        (struct emitted_event){.action = arena_strdup(&current.arena, event_text(event, "action")),
                               .source = decode(event_text(event, "source")),
                               .has_old_name = !str_empty(event_context_text(event, "old_name")),
                               .has_old_location = !str_empty(event_context_text(event, "old_location"))};
}

static int tell_everywhere(const Covey__V1__Event *event, struct error *err)
{
    const char *origin = current.origin.project;
    bool is_borrowed = false;
    if (!current.is_deriving) {
        if (list_audience_is_borrowed(current.changes.sql, event, &current.arena, &is_borrowed, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (is_borrowed) {
            origin = event->project;
            event = event_in_project(event, default_project, &current.arena);
        }
        remember_event(event);
    }
    events_tell(event);
    if (current.audience_bytes > AUDIENCE_BYTES_MAX) {
        return STATUS_OK;
    }
    struct event_audience audience;
    if (list_audience_find(current.changes.sql, event, &current.arena, &audience, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (audience.projects != NULL) {
        audience.origin = origin;
        current.audience_bytes += strlen(audience.projects);
        events_tell(event_share(event, &audience, &current.arena));
    }
    return STATUS_OK;
}

static void route_event(const Covey__V1__Event *event)
{
    struct error err = ERROR_INIT;
    if (current.changes.sql == NULL) { /* a write that does not pass review_write() */
        events_tell(event);
    } else if (tell_everywhere(event, &err) != STATUS_OK) {
        current.failure = err;
    }
}

static bool was_emitted(const struct list_change *change)
{
    const char *source = decode(change->source);
    for (size_t i = 0; i < current.emitted_count; i++) {
        const struct emitted_event *one = &current.emitted[i];
        const bool has_former = str_eq(change->former_key, "old_name") ? one->has_old_name : one->has_old_location;
        if (str_eq(one->action, change->action) && str_eq(one->source, source) &&
            (change->former_key == NULL || has_former)) {
            return true;
        }
    }
    return false;
}

static int emit_changes(struct error *err)
{
    struct list_changes *changes = &current.changes;
    if (list_changes_find(changes, err) != STATUS_OK) {
        return (int)err->code;
    }
    current.is_deriving = true;
    for (size_t i = 0; i < changes->count && changes->count <= CHANGES_MAX; i++) {
        const struct list_change *change = &changes->items[i];
        if (!was_emitted(change)) {
            events_lifecycle(change->action, change->source, change->project, current.origin.requestor, change->context,
                             change->location);
        }
    }
    if (changes->count > CHANGES_MAX || current.audience_bytes > AUDIENCE_BYTES_MAX) {
        current.audience_bytes = 0;
        current.origin.project = NULL;
        events_lifecycle(LISTS_CHANGED_ACTION, "/1.0", "", current.origin.requestor, NULL, NULL);
    }
    if (current.failure.code != STATUS_OK) {
        *err = current.failure;
        return (int)err->code;
    }
    return STATUS_OK;
}

static void begin_write(struct sql *sql, struct write_origin origin)
{
    current = (struct observed_write){.origin = origin, .changes = {.sql = sql, .arena = &current.arena}};
    arena_init(&current.arena);
}

static void note_row(const struct changed_row *row)
{
    list_changes_note(&current.changes, row);
}

static int end_write(int status, struct error *err)
{
    if (status == STATUS_OK) {
        status = emit_changes(err);
    }
    arena_clear(&current.arena);
    current.changes.sql = NULL;
    return status;
}

void list_events_register(void)
{
    static const struct write_observer observer = {begin_write, note_row, end_write};
    write_observer_register(&observer);
    events_route_with(route_event);
}
