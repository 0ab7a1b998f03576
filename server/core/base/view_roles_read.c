/* Reads the view's principals. Triggers note each change in the table principal_changes, so that the cost of a view
 * does not depend on the number of identities. */
#include "view_roles.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { ROLES_STEP = 30 }; /* of the schema */

/* Each query returns these columns, with the rows of one principal next to each other and in a stable order. */
enum { COLUMN_KEY, COLUMN_GROUP, COLUMN_PROJECT, COLUMN_ROLE, COLUMN_BLOCKED, COLUMN_LABEL, COLUMN_LABELLED_AT };
#define QUERY(select, id, kind, order)                                                                                 \
    {                                                                                                                  \
        select " ORDER BY " id ", " order,                                                                             \
            select " WHERE " id " IN (SELECT row_id FROM principal_changes WHERE id > ?1 AND kind = '" kind "')"       \
                   " ORDER BY " id ", " order                                                                          \
    }
static const struct {
    const char *all, *changed;
} queries[] = {
    QUERY("SELECT 'g' || g.name, NULL, p.name, role, 0, '', 0 FROM auth_groups g"
          " LEFT JOIN auth_groups_permissions m ON auth_group_id = g.id LEFT JOIN projects p ON p.id = project_id",
          "g.id", "g", "m.id"),
    QUERY("SELECT 'p' || p.name, g.name, NULL, NULL, 0, '', 0 FROM identity_provider_groups p"
          " LEFT JOIN auth_groups_identity_provider_groups ON identity_provider_group_id = p.id"
          " LEFT JOIN auth_groups g ON g.id = auth_group_id",
          "p.id", "p", "g.id"),
    QUERY("SELECT coalesce('t' || fingerprint, 'o' || subject || char(10) || issuer), g.name, NULL, NULL, blocked,"
          " label, labelled_at FROM identities i LEFT JOIN certificates c ON c.id = certificate_id"
          " LEFT JOIN identities_auth_groups m ON identity_id = i.id LEFT JOIN auth_groups g ON g.id = auth_group_id",
          "i.id", "i", "m.auth_group_id"),
};

static void add_row(struct sql_stmt *row, struct arena *arena, Covey__Internal__V1__View *view)
{
    view_principal *principal = view->n_principals > 0 ? view->principals[view->n_principals - 1] : NULL;
    if (principal == NULL || strcmp(principal->key, sql_text(row, COLUMN_KEY)) != 0) {
        view->principals = arena_grow(arena, view->principals, view->n_principals, sizeof(view_principal *));
        principal = view->principals[view->n_principals++] = arena_alloc(arena, sizeof *principal);
        covey__internal__v1__view_principal__init(principal);
        principal->key = arena_strdup(arena, sql_text(row, COLUMN_KEY));
        principal->blocked = sql_int(row, COLUMN_BLOCKED) != 0;
        principal->label = arena_strdup(arena, sql_text(row, COLUMN_LABEL));
        principal->labelled_at = sql_int(row, COLUMN_LABELLED_AT);
    }
    if (!sql_null(row, COLUMN_GROUP)) {
        principal->groups = arena_grow(arena, principal->groups, principal->n_groups, sizeof(char *));
        principal->groups[principal->n_groups++] = arena_strdup(arena, sql_text(row, COLUMN_GROUP));
    }
    if (!sql_null(row, COLUMN_ROLE)) {
        Covey__Internal__V1__ViewGrant *grant = arena_alloc(arena, sizeof *grant);
        covey__internal__v1__view_grant__init(grant);
        grant->project = arena_strdup(arena, sql_text(row, COLUMN_PROJECT));
        grant->role = (Covey__V1__Role)sql_int(row, COLUMN_ROLE);
        principal->grants = arena_grow(arena, principal->grants, principal->n_grants, sizeof(void *));
        principal->grants[principal->n_grants++] = grant;
    }
}

static int compare_principals(const void *a, const void *b)
{
    return strcmp((*(view_principal *const *)a)->key, (*(view_principal *const *)b)->key);
}

static bool has_effect(const view_principal *principal)
{
    const int kind = (unsigned char)principal->key[0];
    return kind == PRINCIPAL_GROUP || kind == PRINCIPAL_USER || principal->blocked || principal->n_groups > 0;
}

/* Turns the principals without effect into removals, if `base` has them. */
static void drop_empty(const Covey__Internal__V1__View *base, Covey__Internal__V1__View *change, struct arena *arena)
{
    const struct view former = {(Covey__Internal__V1__View *)base};
    size_t kept = 0;
    for (size_t i = 0; i < change->n_principals; i++) {
        char *key = change->principals[i]->key;
        if (has_effect(change->principals[i])) {
            change->principals[kept++] = change->principals[i];
        } else if (view_principal_find(&former, (enum principal_kind)key[0], key + 1) != NULL) {
            change->removed_principals =
                arena_grow(arena, change->removed_principals, change->n_removed_principals, sizeof(char *));
            change->removed_principals[change->n_removed_principals++] = key;
        }
    }
    change->n_principals = kept;
}

/* `*complete` says whether the table names every row that has changed after the position `since`. */
static int read_position(struct sql *sql, int64_t since, int64_t *position, bool *complete, struct error *err)
{
    int64_t named = 0;
    if (sql_get_int(sql, position, err, "SELECT coalesce(max(id), 0) FROM principal_changes", "") != STATUS_OK ||
        sql_get_int(sql, &named, err, "SELECT count(kind) FROM principal_changes WHERE id > ?1", "i", since) !=
            STATUS_OK) {
        return (int)err->code;
    }
    *complete = since != VIEW_ROLES_NO_POSITION && named == *position - since;
    return STATUS_OK;
}

int view_roles_read(struct sql *sql, const struct view_roles_base *base, struct arena *arena,
                    Covey__Internal__V1__View *view, int64_t *position, struct error *err)
{
    static const Covey__Internal__V1__View empty = COVEY__INTERNAL__V1__VIEW__INIT;
    Covey__Internal__V1__View change = empty;
    bool continues = false;
    if (read_position(sql, base->position, position, &continues, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < countof(queries); i++) {
        struct sql_stmt *row =
            continues ? sql_query(sql, queries[i].changed, "i", base->position) : sql_query(sql, queries[i].all, "");
        while (sql_next(row)) {
            add_row(row, arena, &change);
        }
        if (sql_done(row, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (change.n_principals > 0) {
        qsort((void *)change.principals, change.n_principals, sizeof(view_principal *), compare_principals);
    }
    const Covey__Internal__V1__View *former = continues ? base->view : &empty;
    drop_empty(former, &change, arena);
    view_roles_merge(former, &change, view, arena);
    return STATUS_OK;
}
