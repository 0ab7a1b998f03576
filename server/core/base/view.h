/* The view beyond reading it (daemon.h): taking in new ones, keeping the last one, views as changes to others. For server/cluster and what starts the daemon. */
#ifndef COVEY_SERVER_BASE_VIEW_H
#define COVEY_SERVER_BASE_VIEW_H

#include "daemon.h"

/* Takes a copy of a view as the current one if it is newer (epoch, term, then revision); persists members and certificates when they changed. */
void view_install(struct daemon *daemon, const Covey__Internal__V1__View *message);
/* The same with a view that came on a stream, perhaps as a change to `*last`, the one before it there, which it replaces. *growth: it only adds members that do
 * not hold the database. False: it does not belong to that one. */
bool view_follow(struct daemon *daemon, const struct view **last, const Covey__Internal__V1__View *message, bool *growth);
/* The leader that made the current view, if it leads later than one of this epoch and term; else 0. */
uint64_t view_later_leader(uint64_t epoch, uint64_t term);
/* Loads the view of the last run. */
void view_load(struct daemon *daemon);
void view_forget(struct daemon *daemon); /* back to an empty one (left the cluster) */
void view_certificate_name(const char *fingerprint, char *out, size_t size); /* "" if it is not in the trust store */
/* rpc_policy.classify */
void view_classify(void *ud, struct caller *caller);
/* Makes an untrusted caller a client, with its restriction to projects, if its certificate is trusted with the type `metrics`. Only for a copy of
 * the caller inside of the metrics service: that type opens nothing else. */
void view_classify_for_metrics(struct caller *caller);
void view_persist(struct daemon *daemon); /* writes the current view to the local database if it changed; may block */

/* ---- view_change.c: views as changes to others (View.base_revision); results live in arena and borrow from both ---- */
Covey__Internal__V1__View *view_difference(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *now, struct arena *arena);
Covey__Internal__V1__View *view_merge(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *change, struct arena *arena); /* NULL: of another base */
/* Whether `view` takes the place of `now`. A later epoch's counts, whatever the terms: those of another epoch mean nothing. */
bool view_supersedes(const Covey__Internal__V1__View *view, const Covey__Internal__V1__View *now);
bool view_change_is_growth(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *change);

/* The newest epoch that was made beside this cluster by mistake, as this member knows; 0 = none. */
uint64_t view_refused_epoch(void);
bool view_refuse_epoch(uint64_t epoch); /* true if it is newer than what was known */

/* Called after each new view, on the thread that installed it; must not block. Only the main thread adds hooks. */
void view_on_change(void (*fn)(void));

/* ---- browser logins (view_logins.c) ---- */

#define VIEW_LOGIN_PROTOCOL "login" /* caller.protocol; the fingerprint is then the login's digest, and the username its owner */
const char *view_oidc_issuer(const struct view *view); /* NULL unless OIDC is enabled */
int view_logins_build(struct sql *sql, struct arena *arena, Covey__Internal__V1__View *view, struct error *err);
/* Returns NULL if the login is unknown or has expired. */
const Covey__Internal__V1__ViewLogin *view_login_find(const struct view *view, const char *digest);

#endif
