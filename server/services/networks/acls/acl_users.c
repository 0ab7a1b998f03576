/* References to ACLs; see acl_users.h. */
#include "acl_users.h"

#include "proto/core/url.h"
#include "server/core/base/project.h"
#include "server/model/syntax.h"
#include "server/services/networks/read/ovn_networks.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

/* ---- users ---- */

struct search {
    struct sql *sql;
    const char *name; /* NULL for all */
    struct arena *arena;
    struct acl_users *out;
    struct acl_user user; /* the one that is being read, without `acl` */
    const char *self;     /* its name, if it is an ACL */
};

static void add_user(struct search *search, const char *acl)
{
    struct acl_users *out = search->out;
    if (search->name != NULL && !str_eq(search->name, acl)) {
        return;
    }
    out->items = arena_grow(search->arena, out->items, out->count, sizeof *out->items);
    out->items[out->count] = search->user;
    out->items[out->count++].acl = arena_strdup(search->arena, acl);
}

static void add_list(struct search *search, const char *list)
{
    char name[ACL_ITEM_BYTES];
    while (config__next_item(&list, name, sizeof name)) {
        add_user(search, name);
    }
}

/* Each reader gets a row whose columns are: the ID of the project that has the ACLs, the user's name, its project, the
 * text that refers to ACLs, and what else the reader needs. */

static int read_network(struct search *search, struct sql_stmt *row, struct error *err)
{
    search->user.is_network = true;
    search->user.is_bridge = sql_int(row, 4) != NETWORK_OVN;
    add_list(search, sql_text(row, 3));
    return STATUS_OK;
}

/* The last column is the device's option `network`. A bridged NIC uses the ACLs of the default project. */
static int read_device(struct search *search, struct sql_stmt *row, struct error *err)
{
    int64_t owner = 0;
    int64_t is_ovn = 0;
    if (network_owner(search->sql, search->user.project, &owner, err) != STATUS_OK ||
        sql_get_int(search->sql, &is_ovn, err,
                    "SELECT count(*) FROM networks WHERE project_id = ?1 AND name = ?2 AND type = ?3", "isi", owner,
                    sql_text(row, 4), (int64_t)NETWORK_OVN) != STATUS_OK) {
        return (int)err->code;
    }
    search->user.is_bridge = is_ovn == 0;
    search->user.acl_project = is_ovn != 0 ? owner : HOST_NETWORKS_PROJECT_ID;
    add_list(search, sql_text(row, 3));
    return STATUS_OK;
}

static int add_subject(const struct acl_subject *subject, void *ud, struct error *err)
{
    struct search *search = ud;
    if (subject->kind == SUBJECT_ACL && !str_eq(subject->name, search->self)) {
        add_user(search, subject->name);
    }
    return STATUS_OK;
}

static int read_acl(struct search *search, struct sql_stmt *row, struct error *err)
{
    const Covey__V1__NetworkAcl *acl = acl_read(sql_text(row, 1), sql_text(row, 3), search->arena, err);
    if (acl == NULL) {
        return (int)err->code;
    }
    search->self = acl->name;
    return acl_each_named_subject(acl, add_subject, search, err);
}

#define NETWORK_OF(owner)                                                                                              \
    "coalesce((SELECT value FROM " owner "s_devices_config WHERE " owner "_device_id = d.id AND key = 'network'), '')"
#define FROM_PROFILE_DEVICES                                                                                           \
    " FROM profiles_devices_config AS c JOIN profiles_devices AS d ON d.id = c.profile_device_id"
#define NAMES_ACL " WHERE c.key = 'security.acls' AND instr(c.value, ?1)"

/* ?1 is the ACL's name or the empty text. The queries only narrow the search: the readers compare whole names. */
static const struct user_kind {
    const char *collection, *query;
    int (*read)(struct search *search, struct sql_stmt *row, struct error *err);
} user_kinds[] = {
    {"networks",
     "SELECT p.id, n.name, p.name, c.value, n.type FROM networks_config AS c JOIN networks AS n ON n.id = c.network_id"
     " JOIN projects AS p ON p.id = n.project_id WHERE c.key = 'security.acls' AND instr(c.value, ?1)",
     read_network},
    {"profiles",
     "SELECT p.id, f.name, p.name, c.value, " NETWORK_OF("profile") FROM_PROFILE_DEVICES
     " JOIN profiles AS f ON f.id = d.profile_id JOIN projects AS p ON p.id = f.project_id" NAMES_ACL,
     read_device},
    {"instances",
     "SELECT p.id, i.name, p.name, c.value, " NETWORK_OF(
         "instance") " FROM instances_devices_config AS c"
                     " CROSS JOIN instances_devices AS d ON d.id = c.instance_device_id JOIN instances AS i ON i.id = "
                     "d.instance_id"
                     " JOIN projects AS p ON p.id = i.project_id" NAMES_ACL,
     read_device},
    /* The instances that inherit the device: neither they nor a later profile have one of its name. */
    {"instances",
     "SELECT p.id, i.name, p.name, c.value, " NETWORK_OF("profile") FROM_PROFILE_DEVICES
     " CROSS JOIN instances_profiles AS u ON u.profile_id = d.profile_id JOIN instances AS i ON i.id = u.instance_id"
     " JOIN projects AS p ON p.id = i.project_id" NAMES_ACL
     " AND NOT EXISTS (SELECT 1 FROM instances_devices WHERE instance_id = i.id AND name = d.name)"
     " AND NOT EXISTS (SELECT 1 FROM instances_profiles AS later JOIN profiles_devices AS other"
     "  ON other.profile_id = later.profile_id AND other.name = d.name"
     "  WHERE later.instance_id = i.id AND later.apply_order > u.apply_order)",
     read_device},
    {"network-acls",
     "SELECT p.id, a.name, p.name, a.content FROM networks_acls AS a JOIN projects AS p ON p.id = a.project_id"
     " WHERE instr(a.content, ?1)",
     read_acl},
};

static int add_users(struct search *search, const struct user_kind *kind, struct error *err)
{
    struct sql_stmt *rows = sql_query(search->sql, kind->query, "s", search->name != NULL ? search->name : "");
    while (sql_next(rows)) {
        const char *path = url_format(search->arena, "/1.0/%s/%s", kind->collection, sql_text(rows, 1));
        search->user = (struct acl_user){.acl_project = sql_int(rows, 0),
                                         .url = project_url(search->arena, path, sql_text(rows, 2)),
                                         .project = arena_strdup(search->arena, sql_text(rows, 2))};
        if (kind->read(search, rows, err) != STATUS_OK) {
            sql_done(rows, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(rows, err);
}

static int add_all_users(struct search *search, struct error *err)
{
    for (size_t i = 0; i < countof(user_kinds); i++) {
        if (add_users(search, &user_kinds[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int compare_acls(const void *left, const void *right)
{
    const struct acl_user *a = left;
    const struct acl_user *b = right;
    if (a->acl_project != b->acl_project) {
        return a->acl_project < b->acl_project ? -1 : 1;
    }
    return strcmp(a->acl, b->acl);
}

static int compare_users(const void *left, const void *right)
{
    const int order = compare_acls(left, right);
    return order != 0 ? order : strcmp(((const struct acl_user *)left)->url, ((const struct acl_user *)right)->url);
}

int acl_users_load(struct sql *sql, const char *name, struct arena *arena, struct acl_users *out, struct error *err)
{
    struct search search = {.sql = sql, .name = name, .arena = arena, .out = out};
    *out = (struct acl_users){0};
    if (add_all_users(&search, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (out->count == 0) {
        return STATUS_OK;
    }
    qsort(out->items, out->count, sizeof *out->items, compare_users);
    size_t kept = 1;
    for (size_t i = 1; i < out->count; i++) {
        if (compare_users(&out->items[kept - 1], &out->items[i]) != 0) {
            out->items[kept++] = out->items[i];
        }
    }
    out->count = kept;
    return STATUS_OK;
}

struct acl_users acl_users_of(const struct acl_users *all, int64_t project, const char *name)
{
    const struct acl_user wanted = {.acl_project = project, .acl = name};
    struct acl_users found = {0};
    if (all->count > 0) {
        found.items = bsearch(&wanted, all->items, all->count, sizeof *all->items, compare_acls);
    }
    if (found.items == NULL) {
        return found;
    }
    while (found.items > all->items && compare_acls(found.items - 1, &wanted) == 0) {
        found.items--;
    }
    while (found.items + found.count < all->items + all->count &&
           compare_acls(found.items + found.count, &wanted) == 0) {
        found.count++;
    }
    return found;
}

/* ---- named subjects ---- */

/* A bridge filters by address only, so it would silently skip a rule with a name. */
static int refuse_on_bridge(const struct acl_subject *subject, void *ud, struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "An ACL that a bridge or a bridged NIC uses can have only addresses as subjects");
}

static int check_for_bridge(const char *name, const char *content, struct arena *arena, struct error *err)
{
    const Covey__V1__NetworkAcl *acl = acl_read(name, content, arena, err);
    if (acl == NULL || acl_each_named_subject(acl, refuse_on_bridge, NULL, err) != STATUS_OK) {
        return error_prefix(err, "Network ACL \"%s\"", name);
    }
    return STATUS_OK;
}

int acls_check(struct sql *sql, const struct stored_network *network, const char *list, struct arena *arena,
               struct error *err)
{
    char name[NETWORK_VALUE_BYTES_MAX + 1];
    while (config__next_item(&list, name, sizeof name)) {
        char *content = NULL;
        int status =
            sql_get_text(sql, &content, err, "SELECT content FROM networks_acls WHERE project_id = ?1 AND name = ?2",
                         "is", network->project_id, name);
        if (status == STATUS_OK && !network->driver->logical) {
            status = check_for_bridge(name, content, arena, err);
        }
        free(content);
        if (status == STATUS_NOT_FOUND) {
            return error_because(err, CAUSE_NO_ACL, STATUS_NOT_FOUND, "Network ACL \"%s\" does not exist", name);
        }
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

struct subject_check {
    struct sql *sql;
    int64_t project;
    const char *name;
    bool on_bridge;
};

/* A peer need not exist: the subject matches nothing while it is not established. */
static int check_subject(const struct acl_subject *subject, void *ud, struct error *err)
{
    const struct subject_check *check = ud;
    int64_t found = 1;
    if (subject->kind == SUBJECT_ACL && !str_eq(subject->name, check->name) &&
        sql_get_int(check->sql, &found, err, "SELECT count(*) FROM networks_acls WHERE project_id = ?1 AND name = ?2",
                    "is", check->project, subject->name) != STATUS_OK) {
        return (int)err->code;
    }
    if (found == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "it must be an address, a subnet or a range, or the name of an existing ACL");
    }
    return check->on_bridge ? refuse_on_bridge(subject, NULL, err) : STATUS_OK;
}

int acl_check_subjects(struct sql *sql, int64_t project, const char *name, const Covey__V1__NetworkAcl *acl,
                       struct arena *arena, struct error *err)
{
    struct subject_check check = {.sql = sql, .project = project, .name = name};
    struct acl_users users = {0};
    struct search search = {.sql = sql, .name = name, .arena = arena, .out = &users};
    if (acl_each_named_subject(acl, refuse_on_bridge, NULL, ERROR_IGNORED) == STATUS_OK) {
        return STATUS_OK; /* It has none. */
    }
    if (add_all_users(&search, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < users.count; i++) {
        check.on_bridge = check.on_bridge || (users.items[i].acl_project == project && users.items[i].is_bridge);
    }
    return acl_each_named_subject(acl, check_subject, &check, err);
}
