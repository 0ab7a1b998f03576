/* Removes files from members that no record names, as when a leader died before it could write the record. Runs as a
 * periodic job of the leader. */
#include "images.h"

#include "server/cluster/agents.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/core/scheduler/scheduler.h"

struct known_files {
    struct arena *arena;
    Covey__Internal__V1__RemoveUnknownRequest request;
};

static int read_texts(struct sql *sql, const char *query, struct arena *arena, char ***out, size_t *count,
                      struct error *err)
{
    struct sql_stmt *s = sql_query(sql, query, "");
    *out = arena_alloc(arena, sizeof **out);
    *count = 0;
    while (sql_next(s)) {
        *out = arena_grow(arena, *out, *count, sizeof **out);
        (*out)[(*count)++] = arena_strdup(arena, sql_text(s, 0));
    }
    return sql_done(s, err);
}

static int read_known(struct sql *sql, void *ud, struct error *err)
{
    struct known_files *in = ud;
    Covey__Internal__V1__RemoveUnknownRequest *request = &in->request;
    if (read_texts(sql, "SELECT DISTINCT fingerprint FROM images", in->arena, &request->images, &request->n_images,
                   err) != STATUS_OK) {
        return (int)err->code;
    }
    return read_texts(sql, "SELECT name FROM storage_pools", in->arena, &request->pools, &request->n_pools, err);
}

void images_remove_unknown(struct daemon *daemon)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    struct known_files known = {.arena = &arena, .request = COVEY__INTERNAL__V1__REMOVE_UNKNOWN_REQUEST__INIT};
    arena_init(&arena);
    int status = daemon_read(daemon, DB_LINEARIZABLE, read_known, &known, NULL, &err);
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_members && status == STATUS_OK; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        struct error refused = ERROR_INIT;
        if (member->state != MEMBER_PENDING && member_online(daemon, member->id) &&
            agent_remove_unknown(to_agent_as_leader(member->id, &arena, 0), &known.request, NULL, &refused) !=
                STATUS_OK) {
            log_warn("images.unknown", "member=%s error=\"%s\"", member->name, refused.text);
            error_prefix(&refused, "Member %s", member->name);
            scheduler_fail(&refused);
        }
    }
    view_unref(view);
    if (status != STATUS_OK) {
        log_info("images.unknown", "error=\"%s\"", err.text);
        scheduler_fail(&err);
    }
    arena_clear(&arena);
}
