/* See machine_hosts.h. */
#include "machine_hosts.h"

#include "candidates.h"
#include "server/cluster/agents.h"
#include "server/cluster/cluster.h"
#include <inttypes.h>

enum { DESCRIBE_MS = 30 * 1000 };

struct refresh {
    struct arena *arena;
    struct online_members online;
    struct agent_describe_machine_host_question *questions;
    size_t count;
};

static int find_changed(struct sql *sql, void *ud, struct error *err)
{
    static const Covey__V1__Empty empty = COVEY__V1__EMPTY__INIT;
    struct refresh *in = ud;
    in->count = 0;
    for (size_t i = 0; i < in->online.host_count; i++) {
        const struct machine_host *host = &in->online.hosts[i];
        int64_t current = 0;
        if (sql_get_int(sql, &current, err, "SELECT count(*) FROM nodes_machines WHERE node_id = ?1 AND stamp = ?2",
                        "ii", (int64_t)host->id, (int64_t)host->support.stamp) != STATUS_OK) {
            return (int)err->code;
        }
        if (current == 0 && host->support.stamp != 0) {
            in->questions[in->count++] =
                (struct agent_describe_machine_host_question){.member = host->id, .request = &empty};
        }
    }
    return STATUS_OK;
}

static int store_answers(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct refresh *in = ud;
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
    bool answered = false;
    online_members(&in.online, arena);
    for (size_t i = 0; i < in.online.host_count; i++) {
        if (!attach_member_ready(in.online.hosts[i].id)) {
            in.online.hosts[i].support.stamp = 0;
        }
    }
    in.questions = arena_alloc(arena, (in.online.host_count + 1) * sizeof *in.questions);
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, find_changed, &in, NULL, err);
    if (status != STATUS_OK || in.count == 0) {
        return status;
    }
    agent_describe_machine_host_each(to_agents(arena, DESCRIBE_MS), in.questions, in.count);
    for (size_t i = 0; i < in.count; i++) {
        answered = answered || in.questions[i].answer != NULL;
        if (in.questions[i].answer == NULL) {
            log_warn("machines.cpu", "member=%" PRIu64 " error=\"%s\"", in.questions[i].member,
                     in.questions[i].err.text);
        }
    }
    return answered ? daemon_write(the_daemon, NULL, store_answers, &in, NULL, NULL, NULL, err) : STATUS_OK;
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

int machine_hosts_common(struct sql *sql, uint64_t member, struct arena *arena, struct machine_model *out,
                         struct error *err)
{
    const int status = load_host(sql, member, arena, out, err);
    if (status != STATUS_OK || out->cpu == NULL) {
        return status;
    }
    struct sql_stmt *s = sql_query(sql, "SELECT DISTINCT cpu, versions FROM nodes_machines ORDER BY length(cpu)", "");
    while (sql_next(s)) {
        const struct machine_model other = {sql_text(s, 0), sql_text(s, 1)};
        if (machine_cpus_alike(out->cpu, other.cpu)) {
            *out = machine_model_intersect(*out, other, arena);
        }
    }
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
