/* See database_clients.h. */
#include "database_clients.h"

#include "proto/rpc/refusal.h"
#include "server/model/sql_values.h"

bool member_is_database_client(uint64_t id)
{
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, id);
    const bool is_client = member != NULL && member->database_client;
    view_unref(view);
    return is_client;
}

int database_clients_count_others(struct sql *sql, uint64_t except, int64_t *count, struct error *err)
{
    return sql_get_int(sql, count, err,
                       "SELECT count(*) FROM nodes WHERE id <> ?1 AND state <> " SQL_MEMBER_PENDING
                       " AND id NOT IN (SELECT node_id FROM nodes_roles WHERE role = " SQL_ROLE_DATABASE_CLIENT ")",
                       "i", (int64_t)except);
}

int database_clients_admit(struct sql *sql, uint64_t member, struct arena *arena, const char **warning,
                           struct error *err)
{
    int64_t before = 0, after = 0;
    *warning = NULL;
    if (database_clients_count_others(sql, 0, &before, err) != STATUS_OK ||
        database_clients_count_others(sql, member, &after, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (after == before) {
        return STATUS_OK; /* the member has the role already */
    }
    if (after == 0) {
        return error_invalid(err, "roles", "At least one member must be without the role \"database-client\"");
    }
    if (after < VOTERS_WITH_RESERVE) {
        *warning = arena_printf(arena,
                                "Only %s may hold the database now, so the cluster has a single voter, and stops when "
                                "that member fails.%s",
                                after == 1 ? "one member" : "two members",
                                after == 1 ? " No other member has a current copy of the database." : "");
    }
    return STATUS_OK;
}

int database_clients_check_removal(struct sql *sql, uint64_t member, struct error *err)
{
    int64_t others = 0;
    if (database_clients_count_others(sql, member, &others, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (others > 0) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "All other members have the role \"database-client\"");
    return error_hint_shell(err, "first run \"covey cluster role remove MEMBER database-client\" for one of them");
}
