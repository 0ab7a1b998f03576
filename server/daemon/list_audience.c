/* See list_audience.h. */
#include "list_audience.h"

#include "proto/core/cleanup.h"
#include "proto/core/url.h"
#include "server/core/base/project.h"
#include "server/services/networks/addresses/assigned_addresses.h"
#include "server/services/networks/networks.h"
#include "server/services/pools/hidden.h"
#include "server/services/zones/zones.h"
#include "storage/row_watch.h"

#include <fnmatch.h>
#include <stdcountof.h>
#include <string.h>

struct candidate {
    struct sql *sql;
    struct arena *arena;
    const char *object; /* the first name in the event's URL */
    int64_t id;
    const char *project;
    const char *value; /* of the family's key, or "" */
    bool is_restricted;
};

struct family {
    const char *pattern; /* for the URL */
    const char *key;     /* of a project's configuration; may be NULL */
    /* Whether the project lists the objects of `default`, or those of the server. NULL means that all do. */
    int (*lists)(const struct candidate *in, bool *lists, struct error *err);
    bool is_in_project;
    bool may_be_borrowed; /* its events name the project of the request */
    bool needs_owner;
    bool is_listener; /* the last name in its URL is an address, which may be assigned to a project */
};

static int lacks_feature(const struct candidate *in, bool *lists, struct error *err)
{
    bool is_on = true;
    *lists = parse_bool(in->value, &is_on) == 0 && !is_on;
    return STATUS_OK;
}

static bool has_own_networks(const struct candidate *in)
{
    bool is_on = false;
    return parse_bool(in->value, &is_on) == 0 && is_on;
}

static int lists_network(const struct candidate *in, bool *lists, struct error *err)
{
    bool is_hidden = has_own_networks(in);
    if (!is_hidden && in->is_restricted &&
        network_hidden(in->sql, in->project, in->object, &is_hidden, err) != STATUS_OK) {
        return (int)err->code;
    }
    *lists = !is_hidden;
    return STATUS_OK;
}

/* A project keeps the ACLs that an earlier version stored in it. This write may have deleted the last one. */
static int lists_acls(const struct candidate *in, bool *lists, struct error *err)
{
    int64_t has_own = has_own_networks(in);
    if (has_own == 0 &&
        sql_get_int(db_committed_state(), &has_own, err,
                    "SELECT EXISTS (SELECT 1 FROM networks_acls WHERE project_id = ?1)", "i", in->id) != STATUS_OK) {
        return (int)err->code;
    }
    *lists = has_own == 0;
    return STATUS_OK;
}

static int lists_zones(const struct candidate *in, bool *lists, struct error *err)
{
    int64_t owner = 0;
    bool is_visible = false;
    if (zones_owner(in->sql, in->project, NULL, in->arena, &owner, &is_visible, err) != STATUS_OK) {
        return (int)err->code;
    }
    *lists = owner != in->id;
    return STATUS_OK;
}

static int lists_pool(const struct candidate *in, bool *lists, struct error *err)
{
    bool is_hidden = false;
    if (pool_is_hidden(in->sql, NULL, in->project, in->object, &is_hidden, err) != STATUS_OK) {
        return (int)err->code;
    }
    *lists = !is_hidden;
    return STATUS_OK;
}

static const struct family families[] = {
    {"/1.0/profiles/*", "features.profiles", lacks_feature, .is_in_project = true, .may_be_borrowed = true},
    {"/1.0/images/*", "features.images", lacks_feature, .is_in_project = true, .may_be_borrowed = true},
    {"/1.0/storage-pools/*/volumes/custom/*", "features.storage.volumes", lacks_feature, .is_in_project = true},
    {"/1.0/networks/*/forwards/*", "features.networks", lists_network, .is_in_project = true, .needs_owner = true,
     .is_listener = true},
    {"/1.0/networks/*/load-balancers/*", "features.networks", lists_network, .is_in_project = true, .needs_owner = true,
     .is_listener = true},
    {"/1.0/networks/*", "features.networks", lists_network, .is_in_project = true, .may_be_borrowed = true},
    {"/1.0/network-acls/*", "features.networks", lists_acls, .is_in_project = true, .may_be_borrowed = true},
    {"/1.0/network-zones/*", NULL, lists_zones, .is_in_project = true, .may_be_borrowed = true, .needs_owner = true},
    {"/1.0/storage-pools/*", .lists = lists_pool},
    {.pattern = "/1.0/cluster/members/*"},
    {.pattern = "/1.0/cluster/groups/*"},
};
static const struct family all_lists = {.pattern = "/1.0"};

/* Returns NULL also for an event that reports an access, and changes no list. */
static const struct family *find_family(const Covey__V1__Event *event)
{
    const char *action = event_text(event, "action");
    if (str_eq(action, LISTS_CHANGED_ACTION)) {
        return &all_lists;
    }
    if (strstr(action, "-file-") != NULL || strstr(action, "-secret-") != NULL ||
        strstr(action, "-retrieved") != NULL) {
        return NULL;
    }
    for (size_t i = 0; i < countof(families); i++) {
        /* What lies below an object of the server may belong to a project. */
        const int flags = families[i].is_in_project ? 0 : FNM_PATHNAME;
        if (fnmatch(families[i].pattern, event_text(event, "source"), flags) == 0) {
            return &families[i];
        }
    }
    return NULL;
}

static const char *first_name(const char *url, struct arena *arena)
{
    const char *slash = str_prefix(url, "/1.0/") ? strchr(url + strlen("/1.0/"), '/') : NULL;
    return slash != NULL ? url_decode(arena, slash + 1, strcspn(slash + 1, "/?")) : "";
}

#define SELECT_PROJECTS                                                                                                \
    "SELECT id, name, (SELECT value FROM projects_config WHERE project_id = p.id AND key = ?1),"                       \
    " EXISTS (SELECT 1 FROM projects_config WHERE project_id = p.id AND key = 'restricted') FROM projects p"

/* Appends those of the selected projects that list the event's object. */
static int add_projects(struct sql *sql, struct sql_stmt *rows, const Covey__V1__Event *event, struct arena *arena,
                        struct buf *names, struct error *err)
{
    const struct family *family = find_family(event);
    struct candidate candidate = {.sql = sql, .arena = arena, .object = first_name(event_text(event, "source"), arena)};
    while (sql_next(rows)) {
        bool lists = true;
        candidate.id = sql_int(rows, 0);
        candidate.project = sql_text(rows, 1);
        candidate.value = sql_text(rows, 2);
        candidate.is_restricted = sql_int(rows, 3) != 0;
        if (family->lists != NULL && family->lists(&candidate, &lists, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
        if (lists) {
            buf_printf(names, "%s%s", names->len > 0 ? EVENT_SHARED_SEPARATOR : "", candidate.project);
        }
    }
    return sql_done(rows, err);
}

int list_audience_is_borrowed(struct sql *sql, const Covey__V1__Event *event, struct arena *arena, bool *is_borrowed,
                              struct error *err)
{
    const struct family *family = find_family(event);
    AUTO(buf_free) struct buf names = {0};
    *is_borrowed = false;
    if (family == NULL || !family->may_be_borrowed || str_eq(event->project, default_project)) {
        return STATUS_OK;
    }
    struct sql_stmt *rows = sql_query(sql, SELECT_PROJECTS " WHERE name = ?2", "ss", family->key, event->project);
    const int status = add_projects(sql, rows, event, arena, &names, err);
    *is_borrowed = names.len > 0;
    return status;
}

int list_audience_find(struct sql *sql, const Covey__V1__Event *event, struct arena *arena, struct event_audience *out,
                       struct error *err)
{
    const struct family *family = find_family(event);
    AUTO(buf_free) struct buf names = {0};
    *out = (struct event_audience){0};
    if (str_eq(event_text(event, "action"), "project-renamed")) {
        out->projects = event_context_text(event, "old_name");
        return STATUS_OK;
    }
    if (family == NULL || (family->is_in_project && !str_eq(event->project, default_project))) {
        return STATUS_OK;
    }
    struct sql_stmt *rows = sql_query(sql, SELECT_PROJECTS " WHERE name <> ?2", "ss", family->key, event->project);
    if (add_projects(sql, rows, event, arena, &names, err) != STATUS_OK) {
        return (int)err->code;
    }
    *out = (struct event_audience){.projects = arena_strdup(arena, names.data),
                                   .is_in_project = family->is_in_project,
                                   .needs_owner = family->needs_owner};
    if (!family->is_listener) {
        return STATUS_OK;
    }
    const char *address = strrchr(event_text(event, "source"), '/') + 1;
    return assigned_addresses_find_owner(sql, url_decode(arena, address, strcspn(address, "?")), &out->assignee, arena,
                                         err);
}
