/* See lan_members.h. */
#include "lan_members.h"

#include "covey/internal/v1/overlay.call.h"
#include "server/agent/network/lan/lans.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/services/networks/networks_member.h"

enum { ASK_MS = 1500 }; /* The repair of the member's networks waits meanwhile. */

static const Covey__V1__Empty no_request = COVEY__V1__EMPTY__INIT;

/* ---- the leader's record ---- */

struct record {
    int64_t network, member;
    bool is_lan;
    int64_t stored;
};

static int read_record(struct sql *sql, void *ud, struct error *err)
{
    struct record *record = ud;
    return sql_get_int(sql, &record->stored, err,
                       "SELECT count(*) FROM networks_lans WHERE network_id = ?1 AND node_id = ?2", "ii",
                       record->network, record->member);
}

static int write_record(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct record *record = ud;
    if (!record->is_lan) {
        return sql_exec(sql, err, "DELETE FROM networks_lans WHERE network_id = ?1 AND node_id = ?2", "ii",
                        record->network, record->member);
    }
    return sql_exec(sql, err,
                    "INSERT OR IGNORE INTO networks_lans (network_id, node_id)"
                    " SELECT network_id, node_id FROM networks_nodes WHERE network_id = ?1 AND node_id = ?2",
                    "ii", record->network, record->member);
}

int lan_members_record(const struct phased_task *task, struct arena *arena, struct error *err)
{
    const Covey__Internal__V1__NetworkSpec *spec = (const Covey__Internal__V1__NetworkSpec *)task->spec;
    struct record record = {.network = task->object, .member = (int64_t)task->member};
    Covey__Internal__V1__HostLans *list = NULL;
    if (!str_eq(spec->type, network_type_name(NETWORK_PHYSICAL))) {
        return STATUS_OK;
    }
    if (lan_agent_list_lans(to_agent(task->member, arena, NETWORK_AGENT_TIMEOUT_MS), &no_request, &list, err) !=
            STATUS_OK ||
        daemon_read(the_daemon, DB_LOCAL, read_record, &record, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < list->n_lans; i++) {
        record.is_lan = record.is_lan || str_eq(list->lans[i]->network, spec->name);
    }
    if (record.is_lan == (record.stored > 0)) {
        return STATUS_OK;
    }
    return daemon_write(the_daemon, NULL, write_record, &record, NULL, NULL, NULL, err);
}

/* ---- the agent's questions ---- */

static size_t list_members(struct arena *arena, struct lan_member **out)
{
    const struct view *view = view_get();
    size_t count = 0;
    *out = arena_alloc(arena, (view->message->n_members + 1) * sizeof **out);
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state != MEMBER_PENDING) {
            (*out)[count++] = (struct lan_member){.id = member->id,
                                                  .name = arena_strdup(arena, member->name),
                                                  .address = arena_strdup(arena, member->address),
                                                  .own = member->id == daemon_id(the_daemon),
                                                  .online = member->online};
        }
    }
    view_unref(view);
    return count;
}

static void ask(struct lan_member *members, size_t count, struct arena *arena)
{
    struct lan_agent_list_lans_question *questions = arena_alloc(arena, (count + 1) * sizeof *questions);
    for (size_t i = 0; i < count; i++) {
        questions[i] = (struct lan_agent_list_lans_question){.member = members[i].id, .request = &no_request};
    }
    lan_agent_list_lans_each(to_agents(arena, ASK_MS), questions, count);
    for (size_t i = 0; i < count; i++) {
        members[i].lans = questions[i].answer;
    }
}

static void request_sync(void)
{
    networks_sync(the_daemon);
}

void lan_members_register(void)
{
    static const struct lan_cluster cluster = {.list_members = list_members, .ask = ask, .changed = request_sync};
    lans__register_cluster(&cluster);
}
