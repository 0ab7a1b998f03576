/* Ceph's part in the doctor, maintenance, forecasts, and a member's start, shutdown and removal; see ceph.h. */
#include "internal.h"

#include "server/agent/ceph/tool.h"
#include "server/cluster/members.h"
#include "server/core/base/background_task.h"
#include "server/model/conditions.h"
#include "server/model/refusals.h"
#include "server/model/storage/storage_keys.h"
#include <unistd.h>

#define NOOUT_MARK CEPH_DATA "/covey-noout" /* covey has set the flag for this host */

enum {
    RECOVERY_MS = 180 * 1000, /* a shutdown waits this long for a recovery */
    OSD_START_MS = 600 * 1000,
    NOTICE_MS = 35 * 1000, /* Ceph misses a dead OSD after up to 26 s, and its state is cached for 5 s */
    POLL_MS = 3000,
    RETRY_MS = 10 * 1000,
};

/* Returns why the member's host must not stop now, or NULL. Ceph also knows which copies are outdated. */
static const char *find_stop_objection(const struct ceph_state *state, uint64_t member, struct arena *arena)
{
    const char **argv = (const char **)arena_alloc(arena, (state->osd_count + 4) * sizeof *argv);
    const char *outage = ceph_outage_without(state, &member, 1, arena);
    size_t words = 0;
    argv[words++] = "ceph";
    argv[words++] = "osd";
    argv[words++] = "ok-to-stop";
    const size_t first_osd = words;
    for (size_t i = 0; i < state->osd_count; i++) {
        if (state->osds[i].member == member && state->osds[i].up) {
            argv[words++] = arena_printf(arena, "%d", state->osds[i].id);
        }
    }
    if (outage == NULL && words > first_osd && ceph_tool_ask(argv, ERROR_IGNORED) != STATUS_OK) {
        return "\"ceph osd ok-to-stop\" does not agree";
    }
    return outage;
}

/* The Ceph that covey has set up has the default cluster name. */
int ceph_holds_pool(struct sql *sql, int64_t pool, bool *out, struct error *err)
{
    int64_t foreign = 1;
    if (ceph_is_managed() && sql_get_int(sql, &foreign, err,
                                         "SELECT count(*) FROM storage_pools_config WHERE storage_pool_id = ?1"
                                         " AND key IN ('ceph.cluster_name', 'cephfs.cluster_name') AND value <> 'ceph'",
                                         "i", pool) != STATUS_OK) {
        return (int)err->code;
    }
    *out = foreign == 0;
    return STATUS_OK;
}

/* ---- on the leader ---- */

struct shared_instances {
    uint64_t member;
    int64_t count;
};

static int count_shared_instances(struct sql *sql, void *ud, struct error *err)
{
    struct shared_instances *in = ud;
    return sql_get_int(sql, &in->count, err,
                       "SELECT count(*) FROM instances i JOIN storage_pools o ON o.id = i.storage_pool_id"
                       " WHERE i.node_id = ?1 AND o." POOL_REMOTE,
                       "i", (int64_t)in->member);
}

/* An instance on Ceph cannot move without a write. */
int ceph_check_evacuation(uint64_t member, struct arena *arena, struct error *err)
{
    struct ceph_state state;
    struct shared_instances instances = {.member = member};
    struct error why = ERROR_INIT;
    if (!ceph_is_managed()) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LOCAL, count_shared_instances, &instances, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool answered = ceph_state_read(arena, &state, &why) == STATUS_OK;
    if (answered && !ceph_has_daemons(&state, member) && instances.count == 0) {
        return STATUS_OK;
    }
    const struct ceph_hosts hosts = ceph__list_members(arena);
    const char *outage = answered ? ceph_judge(&state, &hosts, arena).outage : NULL;
    if (outage != NULL) {
        error_set(err, STATUS_FAILED_PRECONDITION, "Ceph does not serve: %s", outage);
        error_advise(err, REMEDY(CEPH_STATUS), "see {}");
        return error_offer(err, OPTION_IGNORE_CEPH, ", or evacuate with {}");
    }
    const char *objection = answered ? find_stop_objection(&state, member, arena) : why.text;
    if (objection == NULL) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "Ceph would stop serving without this host: %.800s", objection);
    error_advise(err, REMEDY(CEPH_STATUS), "see {}");
    return error_offer(err, OPTION_IGNORE_CEPH, ", or evacuate with {} and leave the host running");
}

const char *ceph_maintenance_obstacle(struct arena *arena)
{
    struct ceph_state state;
    if (!ceph_is_managed()) {
        return NULL;
    }
    const struct ceph_hosts hosts = ceph__list_members(arena);
    const int64_t asked_ms = time_mono_ms();
    if (ceph_state_read_cached(arena, &state, ERROR_IGNORED) != STATUS_OK) {
        return "Ceph does not answer";
    }
    const char *obstacle = ceph_judge(&state, &hosts, arena).obstacle;
    /* After a quick reboot, Ceph still lists the host's former daemons as running. */
    for (size_t i = 0; i < hosts.count && obstacle == NULL; i++) {
        const struct ceph_host *host = &hosts.list[i];
        if (host->online && ceph_has_daemons(&state, host->id) &&
            attach_member_connected_ms(host->id) < NOTICE_MS + (time_mono_ms() - asked_ms)) {
            obstacle = "Ceph may not have noticed a recent reboot yet";
        }
    }
    return obstacle;
}

const char *ceph_forecast_outage(const uint64_t *members, size_t count, struct arena *arena)
{
    struct ceph_state state;
    if (!ceph_is_managed()) {
        return NULL;
    }
    if (ceph_state_read_cached(arena, &state, ERROR_IGNORED) != STATUS_OK) {
        return "it does not answer even now";
    }
    const struct ceph_hosts hosts = ceph__list_members(arena);
    const char *outage = ceph_outage_without(&state, members, count, arena);
    return outage != NULL ? outage : ceph_judge(&state, &hosts, arena).outage;
}

size_t ceph_list_conditions(int64_t timeout_ms, struct arena *arena, struct condition **out)
{
    struct ceph_state state;
    struct ceph_fault *faults = NULL;
    /* The check of the pool reports a Ceph that does not answer. */
    if (!ceph_is_managed() || ceph_state_read_daemons(timeout_ms, arena, &state, ERROR_IGNORED) != STATUS_OK) {
        return 0;
    }
    (void)ceph_state_read_managers(timeout_ms, arena, &state, ERROR_IGNORED); /* they stay unknown */
    const struct ceph_hosts hosts = ceph__list_members(arena);
    const size_t count = ceph_list_faults(&state, &hosts, arena, &faults);
    *out = arena_alloc(arena, (count + 1) * sizeof **out);
    for (size_t i = 0; i < count; i++) {
        (*out)[i] = (struct condition){.kind = WARNING_CEPH,
                                       .object = CONDITION_HOST,
                                       .part = faults[i].part,
                                       .cause = faults[i].cause,
                                       .advice = faults[i].advice};
    }
    return count;
}

/* After a forced removal, Ceph keeps the host under its own name until "covey ceph remove-host". */
int ceph__check_member_removal(struct daemon *daemon, uint64_t member, bool force, struct error *err)
{
    struct arena arena;
    struct ceph_state state;
    if (force || !ceph_is_managed()) {
        return STATUS_OK;
    }
    arena_init(&arena);
    const bool answered = ceph_state_read_daemons(CEPH_QUERY_MS, &arena, &state, ERROR_IGNORED) == STATUS_OK;
    const bool needed = ceph_has_daemons(&state, member);
    arena_clear(&arena);
    if (!answered) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Ceph does not answer, so it may still need this member");
    }
    if (!needed) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "The member runs daemons of Ceph");
    return error_hint_shell(err, "remove them first[ with \"covey ceph remove-host\"]");
}

/* ---- on any member ---- */

/* Without a manager the groups are unknown, and a request to a volume waits until its own group serves. */
enum ceph_service ceph_current_service(void)
{
    struct arena arena;
    struct ceph_state state = {0};
    arena_init(&arena);
    const bool answered = !ceph_is_managed() || ceph_state_read(&arena, &state, ERROR_IGNORED) == STATUS_OK;
    const struct ceph_hosts hosts = ceph__list_members(&arena);
    const struct ceph_verdict verdict = ceph_judge(&state, &hosts, &arena);
    arena_clear(&arena);
    if (!answered || !verdict.serves_rbd) {
        return CEPH_SERVES_NOTHING;
    }
    return verdict.outage != NULL ? CEPH_SERVES_RBD : CEPH_SERVES_CEPHFS;
}

/* Waiting is useless while another host is down, as in a shutdown of the whole cluster, and for an outage that only
 * an administrator can end. */
static bool is_recovering(const struct ceph_state *state, struct arena *arena)
{
    const struct ceph_hosts hosts = ceph__list_members(arena);
    bool all_up = true;
    for (size_t i = 0; i < state->osd_count; i++) {
        all_up = all_up && (state->osds[i].up || !state->osds[i].in);
    }
    const struct ceph_verdict verdict = ceph_judge(state, &hosts, arena);
    const bool has_no_server = state->has_cephfs && state->metadata_server_count == 0;
    return all_up && verdict.outage_fix == NULL && !has_no_server &&
           find_stop_objection(state, daemon_id(the_daemon), arena) != NULL;
}

void ceph_prepare_shutdown(bool (*is_interrupted)(void))
{
    struct arena arena;
    struct ceph_state state;
    struct error err = ERROR_INIT;
    if (!ceph_is_managed() || !ceph_config_has_daemons()) {
        return;
    }
    arena_init(&arena);
    for (const int64_t end_ms = time_mono_ms() + RECOVERY_MS; ceph_state_read(&arena, &state, &err) == STATUS_OK &&
                                                              is_recovering(&state, &arena) &&
                                                              time_mono_ms() < end_ms && !is_interrupted();) {
        log_info("ceph.shutdown", "text=\"waiting until Ceph can do without this host\"");
        usleep(POLL_MS * 1000);
    }
    if (err.code != STATUS_OK || file_write_atomic(NOOUT_MARK, "", 0, 0600, &err) != STATUS_OK ||
        ceph_tool_ask(CEPH_WORDS("ceph", "osd", "set-group", "noout", ceph_config_get("host", &arena)), &err) !=
            STATUS_OK) {
        log_warn("ceph.shutdown", "text=\"noout is not set\" error=\"%s\"", err.text);
    }
    arena_clear(&arena);
}

/* Sets *done unless it is too early. Ceph would at once mark an OSD out that has been down for long. */
static int end_noout(const struct ceph_state *state, struct arena *arena, bool *done, struct error *err)
{
    const char *host = ceph_config_get("host", arena);
    bool all_up = true, known = false;
    for (size_t i = 0; i < state->osd_count; i++) {
        all_up = all_up && (state->osds[i].up || !state->osds[i].in || !str_eq(state->osds[i].host, host));
    }
    for (size_t i = 0; i < state->bucket_count; i++) {
        known = known || str_eq(state->buckets[i], host);
    }
    const bool marked = access(NOOUT_MARK, F_OK) == 0;
    *done = !marked || all_up || time_mono_ms() - the_daemon->started_ms > OSD_START_MS;
    if (!marked || !*done) {
        return STATUS_OK;
    }
    if (known && CEPH_COMMAND(err, "osd", "unset-group", "noout", host) != STATUS_OK) {
        return (int)err->code;
    }
    return dir_remove_all(NOOUT_MARK, err);
}

/* The monitors may have changed while this member was away, and its OSDs may have been removed. */
static int64_t catch_up(void *ud)
{
    struct arena arena;
    struct ceph_state state;
    struct error err = ERROR_INIT;
    CephAccess access;
    bool done = false;
    arena_init(&arena);
    struct error why = ERROR_INIT;
    if (ceph__update_units(&arena, &why) != STATUS_OK) { /* the next start tries again */
        log_warn("ceph.start", "error=\"%s\"", why.text);
    }
    if (ceph_state_read_daemons(CEPH_QUERY_MS, &arena, &state, &err) != STATUS_OK ||
        ceph__withdraw_shutdown(&arena, &err) != STATUS_OK ||
        ceph__current_access(&state, &arena, &access, &err) != STATUS_OK ||
        ceph__configure_self(&access, &arena, &err) != STATUS_OK ||
        end_noout(&state, &arena, &done, &err) != STATUS_OK ||
        (done && ceph__retire_removed_osds(&arena, &err) != STATUS_OK)) {
        log_info("ceph.start", "error=\"%s\"", err.text);
        done = false;
    }
    arena_clear(&arena);
    return done ? BACKGROUND_DONE : RETRY_MS;
}

void ceph__member_started(struct daemon *daemon)
{
    static struct background_task task = {.name = "ceph-start", .run = catch_up};
    if (ceph_is_managed()) {
        (void)background_task_request(&task); /* fails only while the daemon stops */
    }
}
