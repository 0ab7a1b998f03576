/* See view_roles.h. */
#include "view_roles.h"

#include "proto/rpc/account.h"

#include <stdlib.h>
#include <string.h>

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
    const view_principal *first = one->principals[i], *second = other->principals[k];
    return first == second ? 0 : strcmp(first->key, second->key); /* consecutive views share most principals */
}

static bool principals_equal(const view_principal *one, const view_principal *other)
{
    if (one == other) {
        return true;
    }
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
