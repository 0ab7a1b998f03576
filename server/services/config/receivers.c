/* See receivers.h. */
#include "receivers.h"

#include "server/core/base/daemon.h"

int receivers_read(struct sql *sql, struct receivers *out, struct error *err)
{
    struct sql_stmt *row =
        sql_query(sql, "SELECT key, value FROM config WHERE key GLOB '" RECEIVER_PREFIX "*' ORDER BY key", "");
    *out = (struct receivers){.arena = out->arena};
    while (sql_next(row)) {
        receivers_add_key(out, sql_text(row, 0), sql_text(row, 1));
    }
    return sql_done(row, err);
}

void receivers_of_view(struct receivers *out)
{
    const struct view *view = view_get();
    *out = (struct receivers){.arena = out->arena};
    for (size_t i = 0; i < view->message->n_config; i++) {
        receivers_add_key(out, view->message->config[i]->key, view->message->config[i]->value);
    }
    view_unref(view);
    receivers_complete(out, ERROR_IGNORED); /* each receiver has its own problem */
}
