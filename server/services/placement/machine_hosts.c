/* See machine_hosts.h. */
#include "machine_hosts.h"

#include "server/cluster/agents.h"
#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include <inttypes.h>

enum { DESCRIBE_MS = 30 * 1000, LIMITING_MEMBERS_SHOWN = 5 };

struct refresh {
    struct arena *arena;
    struct online_members online;
    struct agent_describe_machine_host_question *questions;
    size_t count;
    struct outdated_row {
        int64_t member, stamp;
    } * outdated; /* of members that can no longer run machines */
    size_t outdated_count;
};

static int find_changed(struct sql *sql, void *ud, struct error *err)
{
    static const Covey__V1__Empty empty = COVEY__V1__EMPTY__INIT;
    struct refresh *in = ud;
    in->count = in->outdated_count = 0;
    for (size_t i = 0; i < in->online.host_count; i++) {
        const struct machine_host *host = &in->online.hosts[i];
        int64_t stamp = 0;
        if (sql_get_int(sql, &stamp, err, "SELECT coalesce(max(stamp), 0) FROM nodes_machines WHERE node_id = ?1", "i",
                        (int64_t)host->id) != STATUS_OK) {
            return (int)err->code;
        }
        if (stamp != 0 && !str_empty(host->support.problem)) {
            in->outdated[in->outdated_count++] = (struct outdated_row){(int64_t)host->id, stamp};
        } else if (host->support.stamp != 0 && (int64_t)host->support.stamp != stamp) {
            in->questions[in->count++] =
                (struct agent_describe_machine_host_question){.member = host->id, .request = &empty};
        }
    }
    return STATUS_OK;
}

static int store_answers(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct refresh *in = ud;
    for (size_t i = 0; i < in->outdated_count; i++) { /* a concurrent refresh may have stored a newer answer */
        if (sql_exec(sql, err, "DELETE FROM nodes_machines WHERE node_id = ?1 AND stamp = ?2", "ii",
                     in->outdated[i].member, in->outdated[i].stamp) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < in->count; i++) {
        const Covey__Internal__V1__MachineHost *host = in->questions[i].answer;
        if (host != NULL && sql_exec(sql, err,
                                     "INSERT OR REPLACE INTO nodes_machines (node_id, stamp, cpu, versions)"
                                     " SELECT id, ?2, ?3, ?4 FROM nodes WHERE id = ?1",
                                     "iiss", (int64_t)in->questions[i].member, (int64_t)host->stamp, host->cpu,
                                     host->versions) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int machine_hosts_refresh(struct arena *arena, struct error *err)
{
    struct refresh in = {.arena = arena};
    online_members(&in.online, arena);
    for (size_t i = 0; i < in.online.host_count; i++) {
        if (!attach_member_ready(in.online.hosts[i].id)) {
            in.online.hosts[i].support = (struct machine_support){0};
        }
    }
    in.questions = arena_alloc(arena, (in.online.host_count + 1) * sizeof *in.questions);
    in.outdated = arena_alloc(arena, (in.online.host_count + 1) * sizeof *in.outdated);
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, find_changed, &in, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (in.count > 0) {
        agent_describe_machine_host_each(to_agents(arena, DESCRIBE_MS), in.questions, in.count);
    }
    bool changed = in.outdated_count > 0;
    for (size_t i = 0; i < in.count; i++) {
        changed = changed || in.questions[i].answer != NULL;
        if (in.questions[i].answer == NULL) {
            log_warn("machines.cpu", "member=%" PRIu64 " error=\"%s\"", in.questions[i].member,
                     in.questions[i].err.text);
        }
    }
    return changed ? daemon_write(the_daemon, NULL, store_answers, &in, NULL, NULL, NULL, err) : STATUS_OK;
}

static int load_host(struct sql *sql, uint64_t member, struct arena *arena, struct machine_model *out,
                     struct error *err)
{
    struct sql_stmt *s =
        sql_query(sql, "SELECT cpu, versions FROM nodes_machines WHERE node_id = ?1", "i", (int64_t)member);
    *out = (struct machine_model){0};
    while (sql_next(s)) {
        *out = (struct machine_model){arena_strdup(arena, sql_text(s, 0)), arena_strdup(arena, sql_text(s, 1))};
    }
    return sql_done(s, err);
}

/* Gives each member a verdict on what is configured, as if all were in service. The type "container" keeps the query
 * from counting all machines, because free memory changes. An operator who has put the machine on a member that takes
 * no instances automatically may move it to any other of that kind. */
static int rate_members(struct sql *sql, const struct machine_boot *boot, struct arena *arena,
                        struct placement_query *query, struct error *err)
{
    *query = (struct placement_query){.project = boot->project, .group = boot->group, .type = INSTANCE_TYPE_CONTAINER};
    if (placement_load(sql, query, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct placement_member *own = placement_member_of(query, boot->member);
    const enum placement_mode own_mode = own != NULL ? own->mode : PLACEMENT_ALL;
    for (size_t i = 0; i < query->count; i++) {
        struct placement_member *member = &query->members[i];
        member->online = true;
        member->state = MEMBER_CREATED;
        member->mode = member->mode == own_mode ? PLACEMENT_ALL : member->mode;
    }
    for (size_t i = 0; i < boot->online.host_count; i++) {
        struct placement_member *member = placement_member_of(query, boot->online.hosts[i].id);
        if (member != NULL) {
            member->machines.capacity_bytes = boot->online.hosts[i].support.memory_bytes;
            member->machines.wanted_bytes = boot->memory_bytes;
        }
    }
    placement_choose(query->members, query->count, &(struct placement_wish){.group = boot->group != NULL});
    return STATUS_OK;
}

int machine_hosts_common(struct sql *sql, const struct machine_boot *boot, struct arena *arena,
                         struct machine_common *out, struct error *err)
{
    struct placement_query query;
    struct machine_model own;
    *out = (struct machine_common){0};
    if (load_host(sql, boot->member, arena, &own, err) != STATUS_OK ||
        rate_members(sql, boot, arena, &query, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (own.cpu == NULL) {
        return STATUS_OK;
    }
    struct buf limits = {0};
    size_t limiting = 0;
    out->model = own;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT node_id, cpu, versions FROM nodes_machines WHERE cpu <> ?1 OR versions <> ?2"
                                   " ORDER BY length(cpu), node_id",
                                   "ss", own.cpu, own.versions);
    while (sql_next(s)) {
        const struct placement_member *member = placement_member_of(&query, (uint64_t)sql_int(s, 0));
        const struct machine_model other = {sql_text(s, 1), sql_text(s, 2)};
        if (member == NULL || member->verdict >= VERDICT_REFUSED || !machine_cpus_alike(own.cpu, other.cpu)) {
            continue;
        }
        out->model = machine_model_intersect(out->model, other, arena);
        const char *lacking = machine_model_shortfall(own, other, arena);
        if (lacking != NULL && limiting++ < LIMITING_MEMBERS_SHOWN) {
            buf_printf(&limits, "%smember %s, which lacks %s", limits.len > 0 ? "; " : "", member->name, lacking);
        }
    }
    if (limiting > LIMITING_MEMBERS_SHOWN) {
        buf_printf(&limits, "; %zu more members", limiting - LIMITING_MEMBERS_SHOWN);
    }
    out->limits = limiting > 0 ? arena_strdup(arena, limits.data) : NULL;
    buf_free(&limits);
    return sql_done(s, err);
}

int machine_hosts_misfit(struct sql *sql, uint64_t member, const struct settings *config, struct arena *arena,
                         const char **misfit, struct error *err)
{
    const char *cpu = settings_get(config, MACHINE_CPU_KEY), *version = settings_get(config, MACHINE_VERSION_KEY);
    struct machine_model host;
    *misfit = NULL;
    if (load_host(sql, member, arena, &host, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (host.cpu == NULL) {
        *misfit = "it has not reported its CPU";
    } else if (cpu != NULL && version != NULL) { /* otherwise only the member can tell */
        *misfit = machine_model_misfit(host, cpu, version, arena);
    }
    return STATUS_OK;
}
