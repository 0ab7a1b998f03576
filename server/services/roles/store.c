/* The rows and changes that groups, provider groups and identities have in common. On the leader. */
#include "private.h"

#include "proto/core/url.h"
#include "server/cluster/members.h"
#include "server/core/base/view_roles.h"
#include "server/core/events/events.h"

#include <ctype.h>
#include <string.h>

enum { QUERY_BYTES = 128 };

const struct named_kind roles__group_kind = {"Group",      "auth_groups", "/1.0/auth/groups",
                                             "auth-group", "/:,",         CAUSE_NO_AUTH_GROUP};

int roles__read_texts(struct sql_stmt *rows, char ***texts, size_t *count, struct arena *arena, struct error *err)
{
    while (sql_next(rows)) {
        *texts = arena_grow(arena, *texts, *count, sizeof **texts);
        (*texts)[(*count)++] = arena_strdup(arena, sql_text(rows, 0));
    }
    return sql_done(rows, err);
}

char *roles__url(const char *prefix, const char *name, struct arena *arena)
{
    return arena_printf(arena, "%s%s", prefix, url_format(arena, "/%s", name));
}

/* ---- rows with a name ---- */

int roles__find(struct sql *sql, const struct named_kind *kind, const char *name, int64_t *id, struct error *err)
{
    char query[QUERY_BYTES];
    snprintf(query, sizeof query, "SELECT id FROM %s WHERE name = ?1", kind->table);
    const int status = sql_get_int(sql, id, err, query, "s", name);
    return status == STATUS_NOT_FOUND
               ? error_because(err, kind->missing, STATUS_NOT_FOUND, "%s \"%.255s\" not found", kind->title, name)
               : status;
}

static int check_new_name(struct sql *sql, const struct named_kind *kind, const char *name, struct error *err)
{
    if (*name == '\0' || strlen(name) > ROLES_NAME_BYTES_MAX) {
        return error_invalid(err, "name", "name: must have 1 to %d bytes", ROLES_NAME_BYTES_MAX);
    }
    if (!str_plain(name) || str_eq(name, ".") || str_eq(name, "..")) {
        return error_invalid(err, "name", "name: must not be . or .., or contain control characters");
    }
    const char *forbidden = strpbrk(name, kind->forbidden);
    if (forbidden != NULL) {
        return error_invalid(err, "name", "name: must not contain \"%c\"", *forbidden);
    }
    int64_t id = 0;
    struct error lookup = ERROR_INIT;
    const int status = roles__find(sql, kind, name, &id, &lookup);
    if (status == STATUS_OK) {
        return error_set(err, STATUS_ALREADY_EXISTS, "%s \"%s\" already exists", kind->title, name);
    }
    return status == STATUS_NOT_FOUND ? STATUS_OK : error_set(err, lookup.code, "%s", lookup.text);
}

int roles__insert(struct sql *sql, const struct named_kind *kind, const char *name, int64_t *id, struct error *err)
{
    char query[QUERY_BYTES];
    int64_t count = 0;
    snprintf(query, sizeof query, "SELECT count(*) FROM %s", kind->table);
    if (check_new_name(sql, kind, name, err) != STATUS_OK || sql_get_int(sql, &count, err, query, "") != STATUS_OK) {
        return (int)err->code;
    }
    if (count >= ROLES_GROUPS_MAX) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "%s not created: there may be at most %d", kind->title,
                         ROLES_GROUPS_MAX);
    }
    snprintf(query, sizeof query, "INSERT INTO %s (name) VALUES (?1)", kind->table);
    const int status = sql_exec(sql, err, query, "s", name);
    *id = sql_last_id(sql);
    return status;
}

int roles__link(struct sql *sql, const struct group_links *links, int64_t member, char *const *groups, size_t count,
                bool replace, struct error *err)
{
    if (replace && sql_exec(sql, err, links->clear, "i", member) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count && count <= ROLES_LIST_MAX; i++) {
        int64_t group = 0;
        if (roles__find(sql, &roles__group_kind, groups[i], &group, err) != STATUS_OK ||
            sql_exec(sql, err, links->add, "ii", member, group) != STATUS_OK) {
            return (int)err->code;
        }
    }
    size_t total = 0;
    struct sql_stmt *rows = sql_query(sql, links->list, "i", member);
    while (sql_next(rows)) {
        total++;
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count > ROLES_LIST_MAX || total > ROLES_LIST_MAX) {
        return error_invalid(err, "groups", "groups: at most %d are allowed", ROLES_LIST_MAX);
    }
    return STATUS_OK;
}

/* ---- changes ---- */

void roles__emit(struct rpc_call *call, const struct named_kind *kind, const char *verb, const char *name,
                 const char *old_name)
{
    struct arena *arena = rpc_arena(call);
    struct buf context = {0};
    if (old_name != NULL) {
        buf_puts(&context, "{\"old_name\":");
        buf_json_string(&context, old_name);
        buf_puts(&context, "}");
    }
    events_lifecycle(arena_printf(arena, "%s-%s", kind->event, verb), roles__url(kind->url, name, arena), "",
                     rpc_caller(call), context.data, NULL);
    buf_free(&context);
}

struct role_write {
    db_write_fn write;
    void *work;
};

static int run_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct role_write *in = ud;
    return in->write(sql, in->work, result, err);
}

int roles__change(struct rpc_call *call, db_write_fn write, const void *work, size_t size, struct error *err)
{
    static const struct change_kind kind = {
        .step = "roles", .write = run_write, .then = view_propagated, .then_blocks = true};
    const struct role_write in = {write, arena_memdup(rpc_arena(call), work, size)};
    return change_start(call, &kind, &in, sizeof in, err);
}

struct named_change {
    struct rpc_call *call;
    const struct named_kind *kind;
    const char *name, *new_name;
};

static int write_rename(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct named_change *in = ud;
    char query[QUERY_BYTES];
    int64_t id = 0;
    snprintf(query, sizeof query, "UPDATE %s SET name = ?2 WHERE id = ?1", in->kind->table);
    if (roles__find(sql, in->kind, in->name, &id, err) != STATUS_OK ||
        check_new_name(sql, in->kind, in->new_name, err) != STATUS_OK ||
        sql_exec(sql, err, query, "is", id, in->new_name) != STATUS_OK) {
        return (int)err->code;
    }
    roles__emit(in->call, in->kind, "renamed", in->new_name, in->name);
    return STATUS_OK;
}

int roles__rename(struct rpc_call *call, const struct named_kind *kind, const Covey__V1__RenameAuthRequest *request,
                  struct error *err)
{
    const struct named_change in = {call, kind, request->old_name, request->name};
    return roles__change(call, write_rename, &in, sizeof in, err);
}

static int write_deletion(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct named_change *in = ud;
    char query[QUERY_BYTES];
    int64_t id = 0;
    snprintf(query, sizeof query, "DELETE FROM %s WHERE id = ?1", in->kind->table);
    if (roles__find(sql, in->kind, in->name, &id, err) != STATUS_OK ||
        sql_exec(sql, err, query, "i", id) != STATUS_OK) {
        return (int)err->code;
    }
    roles__emit(in->call, in->kind, "deleted", in->name, NULL);
    return STATUS_OK;
}

int roles__delete(struct rpc_call *call, const struct named_kind *kind, const char *name, struct error *err)
{
    const struct named_change in = {call, kind, name, NULL};
    return roles__change(call, write_deletion, &in, sizeof in, err);
}
