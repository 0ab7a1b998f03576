/* See view_roles.h. */
#include "view_roles.h"

#include "proto/rpc/account.h"

#include <stdlib.h>
#include <string.h>

/* ---- building ---- */

int view_roles_stored(struct sql *sql, bool *present, struct error *err)
{
    int64_t count = 0;
    int status = sql_get_int(sql, &count, err, "SELECT count(*) FROM sqlite_master WHERE name = 'auth_groups'", "");
    *present = count > 0;
    return status;
}

/* Each query returns these columns, with the rows of one principal next to each other and in a stable order. */
enum { COLUMN_KEY, COLUMN_GROUP, COLUMN_PROJECT, COLUMN_ROLE, COLUMN_BLOCKED, COLUMN_LABEL, COLUMN_LABELLED_AT };
static const char *const queries[] = {
    "SELECT 'g' || g.name, NULL, p.name, role, 0, '', 0 FROM auth_groups g"
    " LEFT JOIN auth_groups_permissions m ON auth_group_id = g.id LEFT JOIN projects p ON p.id = project_id"
    " ORDER BY g.id, m.id",
    "SELECT 'p' || p.name, g.name, NULL, NULL, 0, '', 0 FROM identity_provider_groups p"
    " JOIN auth_groups_identity_provider_groups ON identity_provider_group_id = p.id"
    " JOIN auth_groups g ON g.id = auth_group_id ORDER BY p.id, g.id",
    "SELECT coalesce('t' || fingerprint, 'o' || subject || char(10) || issuer), g.name, NULL, NULL, blocked, label,"
    " labelled_at FROM identities i LEFT JOIN certificates c ON c.id = certificate_id"
    " LEFT JOIN identities_auth_groups m ON identity_id = i.id LEFT JOIN auth_groups g ON g.id = auth_group_id"
    " WHERE certificate_id IS NULL OR blocked OR g.id IS NOT NULL ORDER BY i.id, m.auth_group_id",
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

int view_roles_build(struct sql *sql, struct arena *arena, Covey__Internal__V1__View *view, struct error *err)
{
    bool present = false;
    if (view_roles_stored(sql, &present, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; present && i < sizeof queries / sizeof *queries; i++) {
        struct sql_stmt *row = sql_query(sql, queries[i], "");
        while (sql_next(row)) {
            add_row(row, arena, view);
        }
        if (sql_done(row, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (view->n_principals > 0) {
        qsort(view->principals, view->n_principals, sizeof(view_principal *), compare_principals);
    }
    return STATUS_OK;
}

/* ---- finding ---- */

struct wanted {
    enum principal_kind kind;
    const char *name;
};

static int compare_wanted(const void *key, const void *element)
{
    const struct wanted *wanted = key;
    const char *other = (*(view_principal *const *)element)->key;
    const int order = (int)wanted->kind - (unsigned char)other[0];
    return order != 0 ? order : strcmp(wanted->name, other + 1);
}

const view_principal *view_principal_find(const struct view *view, enum principal_kind kind, const char *name)
{
    const Covey__Internal__V1__View *message = view->message;
    if (message->n_principals == 0) {
        return NULL;
    }
    const struct wanted wanted = {kind, name};
    view_principal **found =
        bsearch(&wanted, message->principals, message->n_principals, sizeof(view_principal *), compare_wanted);
    return found != NULL ? *found : NULL;
}

const view_principal *view_principal_of(const struct view *view, const struct caller *caller, struct arena *arena)
{
    const struct account *account = caller->account;
    if (account == NULL) { /* the username of a browser login is its owner's fingerprint too */
        return view_principal_find(view, PRINCIPAL_CERTIFICATE, caller->username);
    }
    return view_principal_find(view, PRINCIPAL_USER, arena_printf(arena, "%s\n%s", account->subject, account->issuer));
}

/* ---- differences ---- */

/* Compares the next keys of two sorted lists. A list that has ended comes last. */
static int compare_next(const Covey__Internal__V1__View *one, size_t i, const Covey__Internal__V1__View *other,
                        size_t k)
{
    if (i == one->n_principals || k == other->n_principals) {
        return i == one->n_principals ? 1 : -1;
    }
    return strcmp(one->principals[i]->key, other->principals[k]->key);
}

static bool principals_equal(const view_principal *one, const view_principal *other)
{
    bool equal = one->blocked == other->blocked && one->labelled_at == other->labelled_at &&
                 strcmp(one->label, other->label) == 0 && one->n_groups == other->n_groups &&
                 one->n_grants == other->n_grants;
    for (size_t i = 0; equal && i < one->n_groups; i++) {
        equal = strcmp(one->groups[i], other->groups[i]) == 0;
    }
    for (size_t i = 0; equal && i < one->n_grants; i++) {
        equal = one->grants[i]->role == other->grants[i]->role &&
                strcmp(one->grants[i]->project, other->grants[i]->project) == 0;
    }
    return equal;
}

void view_roles_difference(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *now,
                           Covey__Internal__V1__View *out, struct arena *arena)
{
    out->principals = NULL;
    out->removed_principals = NULL;
    out->n_principals = out->n_removed_principals = 0;
    for (size_t i = 0, k = 0; i < base->n_principals || k < now->n_principals;) {
        const int order = compare_next(base, i, now, k);
        if (order < 0) {
            out->removed_principals =
                arena_grow(arena, out->removed_principals, out->n_removed_principals, sizeof(char *));
            out->removed_principals[out->n_removed_principals++] = base->principals[i]->key;
        } else if (order > 0 || !principals_equal(base->principals[i], now->principals[k])) {
            out->principals = arena_grow(arena, out->principals, out->n_principals, sizeof(view_principal *));
            out->principals[out->n_principals++] = now->principals[k];
        }
        i += order <= 0;
        k += order >= 0;
    }
}

void view_roles_merge(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *change,
                      Covey__Internal__V1__View *out, struct arena *arena)
{
    out->principals = arena_alloc(arena, (base->n_principals + change->n_principals + 1) * sizeof(view_principal *));
    out->n_principals = out->n_removed_principals = 0;
    size_t removed = 0; /* those keys are sorted too, and all are in the base */
    for (size_t i = 0, k = 0; i < base->n_principals || k < change->n_principals;) {
        const int order = compare_next(base, i, change, k);
        if (order >= 0) {
            out->principals[out->n_principals++] = change->principals[k];
        } else if (removed < change->n_removed_principals &&
                   strcmp(change->removed_principals[removed], base->principals[i]->key) == 0) {
            removed++;
        } else {
            out->principals[out->n_principals++] = base->principals[i];
        }
        i += order <= 0;
        k += order >= 0;
    }
}
