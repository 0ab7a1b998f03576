/* The view's part for roles. Groups, provider groups and identities are one list of principals, sorted by key, so every
 * member finds a caller's permissions with a few binary searches and without a leader. Thread: any. */
#ifndef COVEY_SERVER_CORE_BASE_VIEW_ROLES_H
#define COVEY_SERVER_CORE_BASE_VIEW_ROLES_H

#include "daemon.h"

typedef Covey__Internal__V1__ViewPrincipal view_principal;

enum principal_kind { /* the first character of a key; the name follows */
                      PRINCIPAL_GROUP = 'g',
                      PRINCIPAL_PROVIDER_GROUP = 'p',
                      PRINCIPAL_USER = 'o',        /* named by the subject, a newline and the issuer */
                      PRINCIPAL_CERTIFICATE = 't', /* named by its fingerprint; only if it is in a group or blocked */
};

/* ---- view_roles_read.c: from the replicated database ---- */

enum { VIEW_ROLES_NO_POSITION = -1 };
struct view_roles_base {
    const Covey__Internal__V1__View *view;
    int64_t position; /* from the read of that view's principals, or VIEW_ROLES_NO_POSITION to read all again */
};
/* Sets the principals of `view`. Those that have not changed are borrowed from `base`. */
int view_roles_read(struct sql *sql, const struct view_roles_base *base, struct arena *arena,
                    Covey__Internal__V1__View *view, int64_t *position, struct error *err);

/* ---- view_roles_local.c: the copy in the member's local database ---- */

/* Stores the result of view_roles_difference(), or with `replace` the principals of a whole view. */
int view_roles_save(struct sql *local, const Covey__Internal__V1__View *change, bool replace, struct error *err);
int view_roles_load(struct sql *local, struct arena *arena, Covey__Internal__V1__View *view, struct error *err);

/* ---- view.c ---- */

/* Like view_install(), but shares the principals that are unchanged since `base` instead of copying them. */
void view_install_after(struct daemon *daemon, const struct view *base, const Covey__Internal__V1__View *message);

/* ---- view_roles.c ---- */

/* These return NULL if the view has no such principal. The result lives as long as the view. */
const view_principal *view_principal_find(const struct view *view, enum principal_kind kind, const char *name);
const view_principal *view_principal_of(const struct view *view, const struct caller *caller, struct arena *arena);

/* The principals' part of view_difference() and view_merge(). */
void view_roles_difference(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *now,
                           Covey__Internal__V1__View *out, struct arena *arena);
void view_roles_merge(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *change,
                      Covey__Internal__V1__View *out, struct arena *arena);

#endif
