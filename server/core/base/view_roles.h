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

/* Whether the schema has the tables of roles yet. */
int view_roles_stored(struct sql *sql, bool *present, struct error *err);
int view_roles_build(struct sql *sql, struct arena *arena, Covey__Internal__V1__View *view, struct error *err);

/* These return NULL if the view has no such principal. The result lives as long as the view. */
const view_principal *view_principal_find(const struct view *view, enum principal_kind kind, const char *name);
const view_principal *view_principal_of(const struct view *view, const struct caller *caller, struct arena *arena);

/* The principals' part of view_difference() and view_merge(). */
void view_roles_difference(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *now,
                           Covey__Internal__V1__View *out, struct arena *arena);
void view_roles_merge(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *change,
                      Covey__Internal__V1__View *out, struct arena *arena);

#endif
