/* Stores and explains placement decisions. An instance has at most two rows: one for its current member, and one for
 * the target of a move in progress. Inside transactions; thread: any. */
#include "candidates.h"

#include "covey/internal/v1/placement.pb-c.h"
#include "proto/rpc/roles.h"
#include <stdcountof.h>
#include <string.h>

typedef Covey__Internal__V1__PlacementDecision Decision;

/* ---- storing ---- */

static enum placement_decider decider_of(const struct placement_query *query)
{
    if (query->reason == REASON_REBALANCE || query->reason == REASON_RESTORATION) {
        return query->reason == REASON_REBALANCE ? DECIDER_BALANCE : DECIDER_HOME;
    }
    if (query->uploaded) {
        return DECIDER_UPLOAD;
    }
    return query->target != 0 ? DECIDER_USER : query->named != 0 ? DECIDER_SCRIPTLET : DECIDER_RULES;
}

/* What the verdict's text needs besides its number, or NULL. */
static const char *detail_of(const struct placement_member *member, struct arena *arena)
{
    switch (member->verdict) {
    case VERDICT_NO_MACHINES:
        return member->machines.problem;
    case VERDICT_CHOSEN:
        return member->fit.need != NULL && member->fit.answer == FIT_NO ? fit_explain(&member->fit, arena) : NULL;
    case VERDICT_LESS_FIT:
    case VERDICT_UNFIT:
    case VERDICT_UNREPORTED:
        return fit_explain(&member->fit, arena);
    default:
        return member->peer;
    }
}

static Decision *decision_of(const struct placement_query *query, struct arena *arena)
{
    Decision *out = arena_alloc(arena, sizeof *out);
    covey__internal__v1__placement_decision__init(out);
    bool peers = false;
    out->reason = query->reason;
    out->decided_by = decider_of(query);
    out->decided_ns = time_unix_ns();
    out->member = query->member;
    out->group = query->group != NULL ? arena_strdup(arena, query->group) : out->group;
    out->architecture = query->architecture != NULL ? arena_strdup(arena, query->architecture) : out->architecture;
    out->members = arena_alloc(arena, (query->count + 1) * sizeof *out->members);
    out->verdicts = arena_alloc(arena, (query->count + 1) * sizeof *out->verdicts);
    out->instances = arena_alloc(arena, (query->count + 1) * sizeof *out->instances);
    out->peers = arena_alloc(arena, (query->count + 1) * sizeof *out->peers);
    for (size_t i = 0; i < query->count; i++) {
        const struct placement_member *member = &query->members[i];
        out->members[i] = member->id;
        out->verdicts[i] = member->verdict;
        out->instances[i] = (uint32_t)member->instances;
        const char *detail = detail_of(member, arena);
        out->peers[i] = (char *)(detail != NULL ? detail : "");
        peers = peers || detail != NULL;
    }
    out->n_members = out->n_verdicts = out->n_instances = query->count;
    out->n_peers = peers ? query->count : 0;
    return out;
}

int placement_record(struct sql *sql, int64_t instance, const char *operation, const struct placement_query *query,
                     struct arena *arena, struct error *err)
{
    Decision *decision = decision_of(query, arena);
    size_t len = protobuf_c_message_get_packed_size(&decision->base);
    uint8_t *bytes = arena_alloc(arena, len + 1);
    protobuf_c_message_pack(&decision->base, bytes);
    /* Delete the decision for an earlier move that never happened. */
    const int status = sql_exec(sql, err,
                                "DELETE FROM instances_placements WHERE instance_id = ?1"
                                " AND node_id <> (SELECT node_id FROM instances WHERE id = ?1)",
                                "i", instance);
    if (status != STATUS_OK) {
        return status;
    }
    return sql_exec(sql, err,
                    "INSERT INTO instances_placements (instance_id, node_id, operation, decision)"
                    " VALUES (?1, ?2, ?3, ?4) ON CONFLICT (instance_id, node_id) DO UPDATE"
                    " SET operation = excluded.operation, decision = excluded.decision",
                    "iisb", instance, (int64_t)query->member, operation, bytes, len);
}

int placement_arrived(struct sql *sql, int64_t instance, uint64_t member, struct error *err)
{
    return sql_exec(sql, err, "DELETE FROM instances_placements WHERE instance_id = ?1 AND node_id <> ?2", "ii",
                    instance, (int64_t)member);
}

int placement_target(struct sql *sql, int64_t instance, const char *operation, uint64_t *member, struct error *err)
{
    int64_t id = 0;
    int status =
        sql_get_int(sql, &id, err, "SELECT node_id FROM instances_placements WHERE instance_id = ?1 AND operation = ?2",
                    "is", instance, operation);
    *member = (uint64_t)id;
    return status == STATUS_NOT_FOUND ? STATUS_OK : status;
}

int placement_forget(struct sql *sql, int64_t instance, const char *operation, struct error *err)
{
    return sql_exec(sql, err,
                    "DELETE FROM instances_placements WHERE instance_id = ?1 AND operation = ?2"
                    " AND node_id <> (SELECT node_id FROM instances WHERE id = ?1)",
                    "is", instance, operation);
}

/* ---- explaining ---- */

static const char *reason_text(uint32_t reason)
{
    static const char *const texts[] = {[REASON_NEW] = "new",
                                        [REASON_EVACUATION] = "evacuation",
                                        [REASON_RELOCATION] = "relocation",
                                        [REASON_REBALANCE] = "rebalance",
                                        [REASON_RESTORATION] = "restoration",
                                        [REASON_FAILOVER] = "failover"};
    return reason < countof(texts) ? texts[reason] : "";
}

/* `others` explains the members that were not chosen when the choice was made without comparing them. */
static const struct {
    const char *name, *chosen, *others;
} deciders[] = {
    [DECIDER_RULES] = {"rules", "chosen", ""},
    [DECIDER_SCRIPTLET] = {"scriptlet", "chosen by the scriptlet", "the scriptlet named another member"},
    [DECIDER_USER] = {"user", "chosen by the user", "the user named another member"},
    [DECIDER_BALANCE] = {"balance", "chosen by a rebalance", "the rebalance chose another member"},
    [DECIDER_HOME] = {"home", "the instance belongs there", "the instance belongs to another member"},
    [DECIDER_UPLOAD] = {"upload", "received the backup", "another member received the backup"},
};

/* A later version may have stored a value that this one does not know. */
static size_t decider_index(const Decision *decision)
{
    return decision->decided_by < countof(deciders) ? decision->decided_by : DECIDER_RULES;
}

static const char busier_text[] = "has more instances";
static const char fuller_text[] = "has assigned more of its memory to virtual machines";
static const char equal_text[] = "equally good; it was another member's turn";

static char *verdict_text(const Decision *decision, size_t i, struct arena *arena)
{
    const char *peer = i < decision->n_peers ? decision->peers[i] : "";
    const size_t decider = decider_index(decision);
    switch ((enum placement_verdict)decision->verdicts[i]) {
    case VERDICT_CHOSEN:
        /* Earlier versions stored the name of an instance here, which has no spaces. */
        return strchr(peer, ' ') != NULL ? arena_printf(arena, "%s, but %s", deciders[decider].chosen, peer)
                                         : (char *)deciders[decider].chosen;
    case VERDICT_LESS_FIT:
    case VERDICT_UNFIT:
    case VERDICT_UNREPORTED:
        return arena_strdup(arena, peer);
    case VERDICT_APART:
        return "another member has more instances of its placement.together group";
    case VERDICT_CROWDED:
        return "is near more instances of its placement.spread group";
    case VERDICT_BUSIER:
        return (char *)busier_text;
    case VERDICT_EQUAL:
        return (char *)equal_text;
    case VERDICT_EMULATES:
        return "emulates virtual machines, and another member has KVM";
    case VERDICT_FULLER:
        return (char *)fuller_text;
    case VERDICT_NO_MACHINES:
        return arena_printf(arena, "cannot run virtual machines: %s", peer);
    case VERDICT_TOO_SMALL:
        return "has less memory than limits.memory";
    case VERDICT_MEMORY_TAKEN:
        return "its running virtual machines leave too little memory";
    case VERDICT_NOT_NAMED:
        return (char *)deciders[decider].others;
    case VERDICT_PENDING:
        return "is still joining the cluster";
    case VERDICT_EVACUATED:
        return "is evacuated";
    case VERDICT_OFFLINE:
        return "is offline, or waiting for an upgrade";
    case VERDICT_MANUAL:
        return "scheduler.instance is manual";
    case VERDICT_GROUP_ONLY:
        return "scheduler.instance is group, and no cluster group was requested";
    case VERDICT_OTHER_GROUP:
        return arena_printf(arena, "is not in cluster group \"%s\"", decision->group);
    case VERDICT_PROJECT:
        return "is in none of the project's restricted.cluster.groups";
    case VERDICT_ARCHITECTURE:
        return arena_printf(arena, "does not run %s", decision->architecture);
    case VERDICT_HOLDER:
        return "had the instance before";
    case VERDICT_VOLUME:
        return "does not have a storage volume that the instance attaches";
    case VERDICT_VOLUME_TAKEN:
        return "has a storage volume with the name of one that follows the instance";
    case VERDICT_PORT_USED:
    case VERDICT_PORT_TAKEN:
        return "has a network forward or another project's proxy on a port of the instance's proxy devices";
    case VERDICT_NAMESAKE:
    case VERDICT_NAME_TAKEN:
        return "has an instance of the same name in the same network";
    case VERDICT_NO_REPLICA:
        return "has no replica of the instance";
    case VERDICT_OLD_REPLICA:
        return "has an older replica than the chosen member";
    case VERDICT_START_FAILED:
        return "failed to start the instance";
    case VERDICT_SPREAD:
        return arena_printf(arena, "placement.spread.strict: \"%s\" is too near", peer);
    case VERDICT_TOGETHER:
        return arena_printf(arena, "placement.together.strict: \"%s\" is on another member", peer);
    }
    return "";
}

const char *placement_refusal(const struct placement_query *query, uint64_t member, struct arena *arena)
{
    const struct placement_member *refused = placement_member_of(query, member);
    if (refused == NULL) {
        return "it has left the cluster";
    }
    return arena_printf(arena, "%s: %s", refused->name,
                        verdict_text(decision_of(query, arena), (size_t)(refused - query->members), arena));
}

/* Members with the same reason are named together, so that the text stays short in a large cluster. */
const char *placement_list_refusals(const struct placement_query *query, struct arena *arena)
{
    const Decision *decision = decision_of(query, arena);
    const char **reasons = (const char **)arena_alloc(arena, (query->count + 1) * sizeof *reasons);
    const char *text = "";
    for (size_t i = 0; i < query->count; i++) {
        reasons[i] = query->members[i].holds ? NULL : verdict_text(decision, i, arena);
    }
    for (size_t turn = 0; turn < 2 * query->count; turn++) {
        const size_t i = turn % query->count;
        if (reasons[i] == NULL || (turn < query->count && query->members[i].verdict != VERDICT_UNFIT)) {
            continue;
        }
        size_t others = 0;
        for (size_t k = i + 1; k < query->count; k++) {
            if (str_eq(reasons[k], reasons[i])) {
                reasons[k] = NULL;
                others++;
            }
        }
        text = arena_printf(arena, "%s%s%s%s: %s", text, *text != '\0' ? "; " : "", query->members[i].name,
                            others > 0 ? arena_printf(arena, " and %zu more", others) : "", reasons[i]);
        reasons[i] = NULL;
    }
    return text;
}

const char *placement_refusals(const struct placement_query *query, struct arena *arena)
{
    const char *list = placement_list_refusals(query, arena);
    return arena_printf(arena, "no other member can take it%s%s", *list != '\0' ? "; " : "", list);
}

static int explain_decision(struct sql *sql, const Decision *decision, struct arena *arena, Covey__V1__Placement **out,
                            struct error *err)
{
    Covey__V1__Placement *made = arena_alloc(arena, sizeof *made);
    covey__v1__placement__init(made);
    made->reason = (char *)reason_text(decision->reason);
    made->decided_by = (char *)deciders[decider_index(decision)].name;
    made->decided_at = arena_alloc(arena, sizeof *made->decided_at);
    google__protobuf__timestamp__init(made->decided_at);
    made->decided_at->seconds = decision->decided_ns / 1000000000;
    made->decided_at->nanos = (int32_t)(decision->decided_ns % 1000000000);
    made->members = arena_alloc(arena, (decision->n_members + 1) * sizeof(void *));
    size_t at = 0, count = decision->n_members;
    count = decision->n_verdicts < count ? decision->n_verdicts : count;
    count = decision->n_instances < count ? decision->n_instances : count;
    struct sql_stmt *s = sql_query(sql, "SELECT id, name FROM nodes ORDER BY id", "");
    while (sql_next(s)) { /* members that have been removed since are left out */
        uint64_t id = (uint64_t)sql_int(s, 0);
        while (at < count && decision->members[at] < id) {
            at++;
        }
        if (at == count || decision->members[at] != id) {
            continue;
        }
        Covey__V1__PlacementVerdict *one = arena_alloc(arena, sizeof *one);
        covey__v1__placement_verdict__init(one);
        one->member = arena_strdup(arena, sql_text(s, 1));
        one->suitable = decision->verdicts[at] < VERDICT_REFUSED;
        one->why = verdict_text(decision, at, arena);
        one->instances = decision->instances[at];
        made->member = id == decision->member ? one->member : made->member;
        made->members[made->n_members++] = one;
    }
    *out = made;
    return sql_done(s, err);
}

int placement_show(struct sql *sql, const struct placement_query *query, struct arena *arena,
                   Covey__V1__Placement **out, struct error *err)
{
    return explain_decision(sql, decision_of(query, arena), arena, out, err);
}

int placement_kept(struct sql *sql, int64_t instance, struct arena *arena, Covey__V1__Placement **out,
                   struct error *err)
{
    bool found = false;
    Decision *decision = NULL;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT p.decision FROM instances_placements p JOIN instances i"
                                   " ON i.id = p.instance_id AND i.node_id = p.node_id WHERE i.id = ?1",
                                   "i", instance);
    while (sql_next(s)) {
        size_t len = 0;
        const void *bytes = sql_blob(s, 0, &len);
        found = true;
        decision =
            (Decision *)codec_unpack(&covey__internal__v1__placement_decision__descriptor, bytes, len, arena, err);
    }
    if (sql_done(s, err) != STATUS_OK || (found && decision == NULL)) {
        return (int)err->code;
    }
    return found ? explain_decision(sql, decision, arena, out, err)
                 : error_set(err, STATUS_NOT_FOUND, "No placement decision is stored for the instance");
}

void placement_conceal(Covey__V1__Placement *placement, const struct caller *caller)
{
    for (size_t i = 0; !rpc_views_server(caller) && i < placement->n_members; i++) {
        Covey__V1__PlacementVerdict *verdict = placement->members[i];
        verdict->instances = 0;
        if (verdict->why == busier_text || verdict->why == fuller_text || verdict->why == equal_text) {
            verdict->why = "another member was preferred";
        }
    }
}
