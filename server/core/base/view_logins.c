/* The view's part for browser logins: building it from the database, and finding a login. */
#include "view.h"

#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__ViewLogin view_login;

const char *view_oidc_issuer(const struct view *view)
{
    return view_config(view, "oidc.client.id") != NULL ? view_config(view, "oidc.issuer") : NULL;
}

int view_logins_build(struct sql *sql, struct arena *arena, Covey__Internal__V1__View *view, struct error *err)
{
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, "SELECT count(*) FROM logins WHERE active", "") != STATUS_OK) {
        return err->code;
    }
    view->logins = arena_alloc(arena, ((size_t)count + 1) * sizeof(view_login *));
    struct sql_stmt *row = sql_query(
        sql, "SELECT digest, owner, local, certificate, expires_at, account FROM logins WHERE active ORDER BY digest",
        "");
    while (view->n_logins < (size_t)count && sql_next(row)) {
        view_login *login = view->logins[view->n_logins++] = arena_alloc(arena, sizeof *login);
        covey__internal__v1__view_login__init(login);
        login->digest = arena_strdup(arena, sql_text(row, 0));
        login->owner = arena_strdup(arena, sql_text(row, 1));
        login->local = sql_int(row, 2) != 0;
        login->certificate = arena_strdup(arena, sql_text(row, 3));
        login->expires_at = sql_int(row, 4);
        login->account = arena_strdup(arena, sql_text(row, 5));
    }
    return sql_done(row, err);
}

static int compare_digest(const void *digest, const void *element)
{
    return strcmp(digest, (*(view_login *const *)element)->digest);
}

const Covey__Internal__V1__ViewLogin *view_login_find(const struct view *view, const char *digest)
{
    const Covey__Internal__V1__View *message = view->message;
    if (message->n_logins == 0) {
        return NULL;
    }
    view_login **found = bsearch(digest, message->logins, message->n_logins, sizeof(view_login *), compare_digest);
    return found != NULL && time_unix_ns() / 1000000000 < (*found)->expires_at ? *found : NULL;
}
