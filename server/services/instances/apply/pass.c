/* See pass.h. */
#include "pass.h"

#include "check.h"
#include "delivery.h"
#include "host_spec.h"
#include "pending.h"
#include "proto/rpc/response_warnings.h"
#include "report.h"
#include "server/cluster/members.h"
#include "server/services/instances/guest/guest_changes.h"
#include "server/services/volumes/content_change.h"

enum {
    PASSES_PER_MEMBER = 4,
    NAMED_MAX = 3, /* instances in the answer to a request */
};

struct run {
    struct apply_pass *pass;
    struct arena *arena;
    struct instance *instance;
    struct pending pending;
    struct delivery delivery;
    struct error backup; /* set if the size must wait for one */
    struct pending_result result;
};

/* ---- one pass ---- */

static int read_run(struct sql *sql, void *ud, struct error *err)
{
    struct run *run = ud;
    struct delivery *delivery = &run->delivery;
    *delivery = (struct delivery){.arena = run->arena,
                                  .may_be_withdrawn = run->pass->may_be_withdrawn,
                                  .chooses_id_map = run->pass->chooses_id_map,
                                  .requested = run->pass->requested};
    if (instance_load_id(sql, run->pass->instance, run->arena, &run->instance, err) != STATUS_OK ||
        pending_read(sql, run->pass->instance, run->arena, &run->pending, err) != STATUS_OK) {
        return (int)err->code;
    }
    delivery->instance = run->instance;
    delivery->generation = run->pending.generation;
    delivery->parts = run->instance->phase == PHASE_CREATED ? run->pending.parts & run->pass->parts & CHANGE_ALL : 0;
    if (delivery->parts == 0) {
        return STATUS_OK;
    }
    run->backup = (struct error)ERROR_INIT;
    if ((delivery->parts & CHANGE_SIZE) != 0 && (run->pending.parts & CHANGE_SHRINK) != 0 &&
        change_check_shrink(sql, run->instance, &run->backup) != STATUS_OK) {
        if (run->backup.cause != CAUSE_IN_PROGRESS) {
            *err = run->backup;
            return (int)err->code;
        }
        delivery->parts &= ~(unsigned)CHANGE_SIZE;
    }
    struct instance wanted = *run->instance;
    wanted.pending = 0; /* for the stored size instead of the one in effect */
    return instance_agent_spec(sql, &wanted, run->arena, &delivery->spec, err);
}

/* A host can be ahead of a database that was restored. A deposed leader cannot make this write. */
static int write_overtaking(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct run *run = ud;
    struct pending now;
    if (pending_read(sql, run->pass->instance, run->arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (now.generation < run->delivery.newer_generation) {
        now.generation = run->delivery.newer_generation;
    }
    return pending_raise(sql, &now, 0, NULL, run->arena, err);
}

static int write_result(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct run *run = ud;
    const struct settings *keys = &run->delivery.keys;
    for (size_t i = 0; i < keys->count; i++) {
        const struct setting *key = &keys->items[i];
        if (!str_eq(key->value, settings_get(&run->instance->own.config, key->key)) &&
            config_put(sql, run->instance->id, key->key, key->value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if ((run->delivery.applied & CHANGE_SIZE) != 0 &&
        content_change_mark_if_stopped(sql, run->instance->id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return pending_record(sql, run->instance, &run->result, run->arena, err);
}

static int deliver(struct run *run, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_run, run, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (run->delivery.parts == 0) {
        return STATUS_OK;
    }
    if (instance_reachable(run->instance, err) != STATUS_OK) {
        return (int)err->code;
    }
    crash_point("change:applying");
    if ((run->pending.parts & CHANGE_GUEST_SOCKET) != 0) {
        guest_follow_socket(run->instance->project, run->instance->name);
    }
    return delivery__send(&run->delivery, err);
}

static int deliver_current_generation(struct run *run, struct error *err)
{
    const int status = deliver(run, err);
    if (run->delivery.newer_generation == 0) {
        return status;
    }
    *err = (struct error)ERROR_INIT;
    if (daemon_write(the_daemon, NULL, write_overtaking, run, NULL, NULL, NULL, err) != STATUS_OK ||
        deliver(run, err) != STATUS_OK) {
        return (int)err->code;
    }
    return run->delivery.newer_generation == 0
               ? STATUS_OK
               : error_because(err, CAUSE_BUSY, STATUS_UNAVAILABLE, "A later change has replaced this one");
}

/* The items of a stopped instance stay, so that its start can fall back on what it had. */
static struct pending_result describe_result(const struct run *run, const struct error *failure)
{
    const struct delivery *delivery = &run->delivery;
    return (struct pending_result){
        .items = {.given = &run->instance->expanded,
                  .parts = delivery->is_stopped ? delivery->examined & CHANGE_SIZE : delivery->examined,
                  .left = delivery->left,
                  .left_count = delivery->left_count,
                  .generation = run->pending.generation},
        .parts = delivery->applied,
        .error = failure->code != STATUS_OK && !apply__is_temporary(failure) ? failure->text : NULL};
}

static bool has_new_keys(const struct run *run)
{
    const struct settings *keys = &run->delivery.keys;
    for (size_t i = 0; i < keys->count; i++) {
        if (!str_eq(keys->items[i].value, settings_get(&run->instance->own.config, keys->items[i].key))) {
            return true;
        }
    }
    return false;
}

/* A failure that has been recorded already costs no write. */
static int record(struct run *run, const struct error *failure, struct error *err)
{
    if (run->delivery.parts == 0 || (failure->code != STATUS_OK && run->pass->may_be_withdrawn)) {
        return STATUS_OK;
    }
    run->result = describe_result(run, failure);
    if (!has_new_keys(run) && !pending_result_is_new(&run->pending, run->instance, &run->result, run->arena)) {
        return STATUS_OK;
    }
    crash_point("change:applied");
    return daemon_write(the_daemon, NULL, write_result, run, NULL, NULL, NULL, err);
}

int apply_now(struct apply_pass *pass, struct arena *arena, struct error *err)
{
    struct run run = {.pass = pass, .arena = arena};
    struct error failure = ERROR_INIT;
    const int status = deliver_current_generation(&run, &failure);
    pass->applied = run.delivery.applied;
    pass->touched = run.delivery.touched;
    pass->is_unanswered = run.delivery.is_unanswered;
    if (status == STATUS_OK) {
        const int recorded = record(&run, &(struct error)ERROR_INIT, err);
        pass->awaits_backup = run.backup.code != STATUS_OK;
        pass->is_delivered = !pass->awaits_backup;
        if (recorded != STATUS_OK || !pass->awaits_backup) {
            return recorded;
        }
        *err = run.backup;
        return (int)err->code;
    }
    if (record(&run, &failure, err) != STATUS_OK) {
        log_info("instance.apply", "instance=%s error=\"%s\"", run.instance->name, err->text);
    }
    *err = failure;
    return status;
}

/* ---- starts ---- */

struct start {
    const struct instance *instance;
    struct arena *arena;
    const struct spec *stored;
    unsigned missed;
};

static int read_missed(struct sql *sql, void *ud, struct error *err)
{
    struct start *start = ud;
    struct instance *now = NULL;
    if (instance_load_id(sql, start->instance->id, start->arena, &now, err) != STATUS_OK) {
        return (int)err->code;
    }
    start->stored = &now->expanded;
    start->missed = change_parts(&start->instance->expanded, &now->expanded) & ~now->pending;
    return STATUS_OK;
}

static int write_missed(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct start *start = ud;
    return pending_add_change(sql, start->instance->id, &start->instance->expanded, start->stored, start->missed, true,
                              err);
}

int apply_note_start(const struct instance *instance, struct arena *arena, struct error *err)
{
    struct start start = {.instance = instance, .arena = arena};
    if (daemon_read(the_daemon, DB_LOCAL, read_missed, &start, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return start.missed != 0 ? daemon_write(the_daemon, NULL, write_missed, &start, NULL, NULL, NULL, err) : STATUS_OK;
}

/* ---- the reconciler's step ---- */

static int run_step(struct pass *step, struct error *err)
{
    struct apply_pass pass = {.instance = step->item.id, .parts = CHANGE_ALL};
    struct error why = ERROR_INIT;
    if (apply_now(&pass, step->arena, &why) == STATUS_OK || why.cause == CAUSE_NO_INSTANCE) {
        return STATUS_OK;
    }
    if (why.cause == CAUSE_BUSY || why.cause == CAUSE_IN_PROGRESS) {
        step->outcome = PASS_BUSY;
        return STATUS_OK;
    }
    if (why.cause == CAUSE_MEMBER_OFFLINE || why.cause == CAUSE_NOT_CONNECTED || why.cause == CAUSE_NOBODY_THERE) {
        step->outcome = PASS_AWAITS_MEMBER;
        return STATUS_OK;
    }
    *err = why;
    if (err->code == STATUS_NOT_FOUND) { /* of something that a device needs; the reconciler would take it for done */
        err->code = STATUS_FAILED_PRECONDITION;
    }
    return (int)err->code;
}

const struct reconcile_step apply_step = {.name = "apply",
                                          .job = JOB_APPLY,
                                          .member_limit = PASSES_PER_MEMBER,
                                          .has_conditions = true,
                                          .find = apply__find_and_report,
                                          .run = run_step};

static struct reconcile_item item_of(const struct instance *instance)
{
    return (struct reconcile_item){.id = instance->id, .member = instance->member};
}

/* ---- waiting ---- */

struct outcome_list {
    struct buf text;
    size_t count, named;
};

static void outcome_list_free(struct outcome_list *list)
{
    buf_free(&list->text);
}

struct waiting {
    struct rpc_call *call;
    struct outcome_list *refused, *deferred, *earlier;
};

struct blame {
    int64_t instance;
    struct arena *arena;
    bool is_earlier;   /* only items of earlier changes are left */
    const char *error; /* of the latest change's items, or "" */
};

static int read_blame(struct sql *sql, void *ud, struct error *err)
{
    struct blame *blame = ud;
    struct pending pending;
    struct pending_items all, latest = {0};
    if (pending_read(sql, blame->instance, blame->arena, &pending, err) != STATUS_OK ||
        pending_items_load(sql, blame->instance, blame->arena, &all, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < all.count; i++) {
        if (all.items[i].generation == pending.generation) {
            latest.items = arena_grow(blame->arena, latest.items, latest.count, sizeof *latest.items);
            latest.items[latest.count++] = all.items[i];
        }
    }
    blame->error = items__errors(&latest, pending.parts, blame->arena);
    blame->is_earlier = latest.count == 0 && !str_empty(items__errors(&all, pending.parts, blame->arena));
    return STATUS_OK;
}

/* A profile's users may be in projects that the caller must not see. */
static void note_outcome(struct waiting *waiting, const struct instance *instance, const struct error *result)
{
    struct blame blame = {.instance = instance->id, .arena = rpc_arena(waiting->call), .error = ""};
    struct outcome_list *list = waiting->deferred;
    if (!apply__is_temporary(result)) {
        daemon_read(the_daemon, DB_LOCAL, read_blame, &blame, NULL, ERROR_IGNORED); /* the failure then counts */
        list = blame.is_earlier ? waiting->earlier : waiting->refused;
    }
    list->count++;
    if (list->named == NAMED_MAX || !rpc_sees(rpc_caller(waiting->call), instance->project)) {
        return;
    }
    if (list == waiting->refused) {
        buf_printf(&list->text, "\n - Project: %s, Instance: %s: %s", instance->project, instance->name,
                   str_empty(blame.error) ? result->text : blame.error);
    } else {
        buf_printf(&list->text, "%s%s on %s", list->named > 0 ? ", " : "", instance->name, instance->member_name);
    }
    list->named++;
}

static const char *list_names(struct outcome_list *list)
{
    if (list->count > list->named) {
        buf_printf(&list->text, "%s%zu not shown", list->named > 0 ? ", and " : "", list->count - list->named);
    }
    return list->text.data;
}

static void wait_for_all(struct waiting *waiting, const struct instance *const *instances, size_t count)
{
    AUTO(free_memory) struct reconcile_item *items = xcalloc(count, sizeof *items);
    AUTO(free_memory) struct error *results = xcalloc(count, sizeof *results);
    for (size_t i = 0; i < count; i++) {
        items[i] = item_of(instances[i]);
    }
    reconcile_wait(&apply_step, items, count, JOB_WAIT_USER_MS, APPLY_CALL_MS, results);
    for (size_t i = 0; i < count; i++) {
        if (results[i].code != STATUS_OK) {
            note_outcome(waiting, instances[i], &results[i]);
        }
    }
}

int apply_wait(struct rpc_call *call, const struct instance *const *instances, size_t count, struct error *err)
{
    AUTO(outcome_list_free) struct outcome_list refused = {0};
    AUTO(outcome_list_free) struct outcome_list deferred = {0};
    AUTO(outcome_list_free) struct outcome_list earlier = {0};
    if (count == 0) {
        return STATUS_OK;
    }
    struct waiting waiting = {.call = call, .refused = &refused, .deferred = &deferred, .earlier = &earlier};
    wait_for_all(&waiting, instances, count);
    if (refused.count > refused.named) {
        buf_printf(&refused.text, "\n - %zu not shown; see \"covey admin doctor\"", refused.count - refused.named);
    }
    if (refused.count > 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "The following instances failed to update (the change is still saved):%s", refused.text.data);
    }
    if (earlier.count > 0) {
        rpc_warn(call, "An earlier change is still not in effect for these instances: %s. \"covey info\" shows why.",
                 list_names(&earlier));
    }
    if (deferred.count > 0) {
        rpc_warn(call,
                 "The change is saved, but is not in effect yet for instances that are busy or whose member is "
                 "unreachable: %s. It will be applied automatically.",
                 list_names(&deferred));
    }
    return STATUS_OK;
}
