/* See shared.h. Pure; build.c has the functions that emit. */
#include "shared.h"

#include "events_private.h"
#include "proto/core/url.h"
#include "server/core/base/project.h"

#include <stdcountof.h>
#include <string.h>

typedef Google__Protobuf__Struct object;
typedef Google__Protobuf__Struct__FieldsEntry field;
typedef Google__Protobuf__Value value;

/* ---- objects; NULL is an empty one ---- */

static const value *find_value(const object *in, const char *key)
{
    for (size_t i = 0; in != NULL && i < in->n_fields; i++) {
        if (str_eq(in->fields[i]->key, key)) {
            return in->fields[i]->value;
        }
    }
    return NULL;
}

static const char *find_text(const object *in, const char *key)
{
    const value *found = find_value(in, key);
    return found != NULL && found->kind_case == GOOGLE__PROTOBUF__VALUE__KIND_STRING_VALUE ? found->string_value : "";
}

static object *find_object(const object *in, const char *key)
{
    const value *found = find_value(in, key);
    return found != NULL && found->kind_case == GOOGLE__PROTOBUF__VALUE__KIND_STRUCT_VALUE ? found->struct_value : NULL;
}

/* Returns a copy in which the key has this value. */
static object *with_value(const object *in, const char *key, const value *content, struct arena *arena)
{
    const size_t count = in != NULL ? in->n_fields : 0;
    object *out = arena_alloc(arena, sizeof *out);
    google__protobuf__struct__init(out);
    out->fields = arena_alloc(arena, (count + 1) * sizeof(field *));
    for (size_t i = 0; i < count; i++) {
        if (!str_eq(in->fields[i]->key, key)) {
            out->fields[out->n_fields++] = in->fields[i];
        }
    }
    field *entry = arena_alloc(arena, sizeof *entry);
    google__protobuf__struct__fields_entry__init(entry);
    entry->key = (char *)key;
    entry->value = arena_memdup(arena, content, sizeof *content);
    out->fields[out->n_fields++] = entry;
    return out;
}

static object *with_text(const object *in, const char *key, const char *text, struct arena *arena)
{
    value content = GOOGLE__PROTOBUF__VALUE__INIT;
    content.kind_case = GOOGLE__PROTOBUF__VALUE__KIND_STRING_VALUE;
    content.string_value = (char *)text;
    return with_value(in, key, &content, arena);
}

static object *with_object(const object *in, const char *key, object *inner, struct arena *arena)
{
    value content = GOOGLE__PROTOBUF__VALUE__INIT;
    content.kind_case = GOOGLE__PROTOBUF__VALUE__KIND_STRUCT_VALUE;
    content.struct_value = inner;
    return with_value(in, key, &content, arena);
}

const char *event_text(const Covey__V1__Event *event, const char *key)
{
    return find_text(event->metadata, key);
}

const char *event_context_text(const Covey__V1__Event *event, const char *key)
{
    return find_text(find_object(event->metadata, "context"), key);
}

/* ---- on the leader ---- */

/* The project is the first parameter of a URL. */
static const char *url_in_project(const char *url, const char *project, struct arena *arena)
{
    const size_t path_length = strcspn(url, "?");
    const char *others = url + path_length;
    if (str_prefix(others, "?project=")) {
        others += strcspn(others, "&");
    }
    const char *start = project_url(arena, arena_strndup(arena, url, path_length), project);
    return *others == '\0' ? start : arena_printf(arena, "%s%c%s", start, strchr(start, '?') ? '&' : '?', others + 1);
}

Covey__V1__Event *event_in_project(const Covey__V1__Event *event, const char *project, struct arena *arena)
{
    Covey__V1__Event *out = arena_memdup(arena, event, sizeof *event);
    out->project = (char *)project;
    out->metadata =
        with_text(event->metadata, "source", url_in_project(event_text(event, "source"), project, arena), arena);
    return out;
}

Covey__V1__Event *event_share(const Covey__V1__Event *event, const struct event_audience *audience, struct arena *arena)
{
    Covey__V1__Event *out = arena_memdup(arena, event, sizeof *event);
    out->type = EVENT_SHARED_TYPE;
    out->metadata = with_object(NULL, "event", event->metadata, arena);
    out->metadata = with_text(out->metadata, "projects", audience->projects, arena);
    if (audience->origin != NULL) {
        out->metadata = with_text(out->metadata, "origin", audience->origin, arena);
    }
    if (audience->is_in_project) {
        out->metadata = with_text(out->metadata, "is_in_project", "true", arena);
    }
    if (audience->needs_owner) {
        out->metadata = with_text(out->metadata, "needs_owner", "true", arena);
    }
    if (audience->assignee != NULL) {
        out->metadata = with_text(out->metadata, "assignee", audience->assignee, arena);
    }
    return out;
}

/* ---- for one watcher ---- */

static bool watches(const struct event_filter *filter, const char *project)
{
    Covey__V1__Event event = COVEY__V1__EVENT__INIT;
    event.type = "lifecycle";
    event.project = (char *)project;
    return event_matches(filter, &event);
}

static bool may_watch(const struct event_filter *filter, const char *project)
{
    struct event_filter everything = *filter;
    everything.all_projects = true;
    return watches(&everything, project);
}

static bool is_watched_audience(const struct event_filter *filter, const Covey__V1__Event *shared, const char *project)
{
    return events__list_has(event_text(shared, "projects"), project) && watches(filter, project);
}

const char *events__shared_project(const struct event_filter *filter, const Covey__V1__Event *shared)
{
    if (watches(filter, shared->project)) {
        return NULL;
    }
    if (!str_empty(event_text(shared, "needs_owner")) && !may_watch(filter, shared->project)) {
        const char *assignee = event_text(shared, "assignee");
        return *assignee != '\0' && is_watched_audience(filter, shared, assignee) ? assignee : NULL;
    }
    if (!filter->all_projects) {
        return is_watched_audience(filter, shared, filter->project) ? filter->project : NULL;
    }
    if (is_watched_audience(filter, shared, event_text(shared, "origin"))) {
        return event_text(shared, "origin");
    }
    for (char **project = filter->projects; project != NULL && *project != NULL; project++) {
        if (is_watched_audience(filter, shared, *project)) {
            return *project;
        }
    }
    return NULL;
}

/* Keeps only what the lists of the watcher's project show too. */
static object *without_details(const object *metadata, struct arena *arena)
{
    static const char *const keys[] = {"old_name", "old_location", "moved", "online", "type"};
    object *out = with_text(NULL, "action", find_text(metadata, "action"), arena), *context = NULL;
    out = with_text(out, "source", find_text(metadata, "source"), arena);
    for (size_t i = 0; i < countof(keys); i++) {
        const value *found = find_value(find_object(metadata, "context"), keys[i]);
        if (found != NULL) {
            context = with_value(context, keys[i], found, arena);
        }
    }
    return context != NULL ? with_object(out, "context", context, arena) : out;
}

Covey__V1__Event *events__unshare(const struct event_filter *filter, const Covey__V1__Event *shared,
                                  struct arena *arena)
{
    const char *project = events__shared_project(filter, shared);
    covey_assert(project != NULL);
    Covey__V1__Event *out = arena_memdup(arena, shared, sizeof *shared);
    out->type = "lifecycle";
    out->project = (char *)project;
    out->metadata = find_object(shared->metadata, "event");
    if (!may_watch(filter, shared->project) && !str_eq(project, event_text(shared, "origin"))) {
        out->metadata = without_details(out->metadata, arena);
    }
    return str_empty(event_text(shared, "is_in_project")) ? out : event_in_project(out, project, arena);
}
