/* Starts the roles service, and warns about groups that can become root on the hosts. */
#include "private.h"

#include "server/agent/system/conditions.h"
#include "server/cluster/noun.h"
#include "server/core/base/table_watch.h"
#include "server/core/base/view_roles.h"
#include "server/core/scheduler/scheduler.h"
#include "server/model/advice.h"

#include <stdatomic.h>

static atomic_bool tables_changed;

struct findings {
    struct arena arena;
    struct condition *list;
    size_t count;
};

static void add_finding(struct findings *found, struct sql_stmt *row)
{
    struct arena *arena = &found->arena;
    const char *project = arena_strdup(arena, sql_text(row, 0));
    found->list = arena_grow(arena, found->list, found->count, sizeof *found->list);
    found->list[found->count++] = (struct condition){
        .kind = WARNING_UNRESTRICTED_OPERATORS,
        .part = project,
        .by_leader = true,
        .cause =
            arena_printf(arena,
                         "Project %s has restricted=false, so its operators, such as the group %s, can become root "
                         "on the hosts",
                         project, sql_text(row, 1)),
        .advice =
            advise(arena, "Run %p.", ACTION(arena, PROJECT_SET, .name = project, .config = {{"restricted", "true"}}))};
}

static int read_findings(struct sql *sql, void *ud, struct error *err)
{
    struct findings *found = ud;
    found->count = 0;
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT p.name, min(g.name), (SELECT value FROM projects_config WHERE project_id = p.id"
                  " AND key = 'restricted') FROM auth_groups_permissions JOIN projects p ON p.id = project_id"
                  " JOIN auth_groups g ON g.id = auth_group_id WHERE role >= ?1 GROUP BY p.id",
                  "i", (int64_t)RPC_ROLE_OPERATOR);
    while (sql_next(rows)) {
        bool restricted = true; /* without the key, operators get the host restrictions */
        if (!str_empty(sql_text(rows, 2)) && parse_bool(sql_text(rows, 2), &restricted) == 0 && !restricted) {
            add_finding(found, rows);
        }
    }
    return sql_done(rows, err);
}

static void check_projects(void)
{
    struct findings found = {0};
    arena_init(&found.arena);
    if (scheduler_read(DB_LOCAL, read_findings, &found) == STATUS_OK) {
        conditions_replace(WARNING_UNRESTRICTED_OPERATORS, true, found.list, found.count);
    } else {
        atomic_store(&tables_changed, true);
    }
    arena_clear(&found.arena);
}

static bool check_is_due(int64_t elapsed_ms)
{
    return atomic_exchange(&tables_changed, false);
}

static void on_tables_changed(void)
{
    atomic_store(&tables_changed, true);
}

static int on_leadership(struct daemon *daemon, struct error *err)
{
    on_tables_changed();
    return STATUS_OK;
}

static void bind_service(struct daemon *daemon)
{
    static const char *const tables[] = {"auth_groups*", "projects*", NULL};
    static const struct table_watch watch = {tables, on_tables_changed};
    static const struct scheduler_job job = {.name = "operators", .is_due = check_is_due, .run = check_projects};
    table_watch_add(&watch);
    scheduler_add(&job);
    roles_set_source(roles__permissions_of);
    roles__bind_groups();
    roles__bind_provider_groups();
    roles__bind_identities();
    roles__bind_records();
}

const struct noun roles_noun = {.bind = bind_service, .lead = on_leadership};
