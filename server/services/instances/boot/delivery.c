/* Keeps the members' lists current. A task notices that the list has changed, and the reconciler brings it to each
 * member. On the leader. */
#include "boot.h"
#include "private.h"

#include "covey/internal/v1/boot.call.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/background_task.h"
#include "server/core/base/state.h"
#include "server/core/base/table_watch.h"
#include "server/core/scheduler/reconcile.h"
#include "server/services/instances/machines/mobility.h"
#include <inttypes.h>
#include <stdatomic.h>
#include <string.h>

enum {
    GATHER_MS = 100,
    RETRY_MS = 1000,
    RECHECK_MS = 30 * 1000, /* for what no watched table shows, such as the end of an operation */
    DIGEST_SIZE = 65,
};

static atomic_bool is_leading, has_entries;

struct reading {
    uint64_t member;
    struct arena *arena;
    BootList list;
    struct instance **instances;
};

static int read_list(struct sql *sql, void *ud, struct error *err)
{
    struct reading *in = ud;
    return boot__read_list(sql, in->member, in->arena, &in->list, &in->instances, err);
}

/* ---- one member ---- */

static int deliver(uint64_t member, struct arena *arena, Covey__Internal__V1__StoreBootListResponse **out,
                   struct error *err)
{
    struct reading in = {.member = member, .arena = arena};
    uint64_t revision = 0;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_list, &in, &revision, err) != STATUS_OK) {
        return (int)err->code;
    }
    in.list.epoch = state_epoch();
    in.list.revision = revision;
    for (size_t i = 0; i < in.list.n_entries; i++) {
        Covey__Internal__V1__InstanceSpec *spec = in.list.entries[i]->spec;
        if (spec != NULL && machine_prepare_start(in.instances[i], spec, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return boot_agent_store_list(to_agent(member, arena, 0), &in.list, out, err);
}

static int run_delivery(struct pass *pass, struct error *err)
{
    Covey__Internal__V1__StoreBootListResponse *stored = NULL;
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, pass->item.member);
    const char *name = member != NULL ? arena_strdup(pass->arena, member->name) : NULL;
    view_unref(view);
    if (name == NULL) {
        return STATUS_OK;
    }
    if (!member_online(the_daemon, pass->item.member)) {
        pass->outcome = PASS_AWAITS_MEMBER;
        return STATUS_OK;
    }
    const int status = deliver(pass->item.member, pass->arena, &stored, err);
    if (status != STATUS_OK || stored == NULL || str_empty(stored->error)) {
        return status;
    }
    return error_set(err, STATUS_RESOURCE_EXHAUSTED,
                     "Member %s cannot store the instances with " WITHOUT_QUORUM_KEY ": %s", name, stored->error);
}

static const struct reconcile_step delivery_step = {
    .name = "boot-list", .job = RECONCILE_NO_JOB, .member_limit = 1, .run = run_delivery};

/* The member may not know yet that the key was removed. No member has a list in a cluster that never used the key. */
int boot_withdraw(const struct instance *instance, struct error *err)
{
    const Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
    const BootEntry entry = boot__identify(instance);
    BootList *stored = NULL;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    if (!daemon_clustered(the_daemon)) {
        return STATUS_OK;
    }
    if (!without_quorum_is_on(instance)) {
        if (boot__file_exists(BOOT_FILE_LIST) &&
            boot_agent_get_list(to_agent(instance->member, &arena, 0), &request, &stored, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (stored == NULL || boot__find(stored, &entry) == NULL) {
            return STATUS_OK;
        }
    }
    return deliver(instance->member, &arena, NULL, err);
}

/* ---- all members ---- */

/* A new leader cannot know what the members have. A new member needs only a list that has entries. */
static void compute_digest(const BootList *list, const struct view *view, struct arena *arena, char out[DIGEST_SIZE])
{
    AUTO(buf_free) struct buf text = {0};
    const ProtobufCBinaryData packed = boot__pack(list, arena);
    sha256_hex(packed.data, packed.len, out);
    buf_printf(&text, "%s %" PRIu64 " %" PRIu64, out, state_epoch(), daemon_leading_term(the_daemon));
    for (size_t i = 0; i < view->message->n_members && list->n_entries > 0; i++) {
        buf_printf(&text, " %" PRIu64 ":%" PRId64, view->message->members[i]->id, view->message->members[i]->state);
    }
    sha256_hex(text.data, text.len, out);
}

static int64_t compare_list(void *ud)
{
    static char delivered[DIGEST_SIZE];
    char digest[DIGEST_SIZE];
    struct error err = ERROR_INIT;
    AUTO(arena_clear) struct arena arena;
    struct reading in = {.arena = &arena};
    arena_init(&arena);
    if (!daemon_leads(the_daemon)) {
        atomic_store(&is_leading, false);
        return BACKGROUND_DONE;
    }
    if (daemon_read(the_daemon, DB_LOCAL, read_list, &in, NULL, &err) != STATUS_OK) {
        log_warn("instances.without_quorum", "error=\"%s\"", err.text);
        return RETRY_MS;
    }
    atomic_store(&has_entries, in.list.n_entries > 0);
    const struct view *view = view_get();
    compute_digest(&in.list, view, &arena, digest);
    for (size_t i = 0; i < view->message->n_members && !str_eq(digest, delivered); i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        if (member->state != MEMBER_PENDING) {
            reconcile_mark(&delivery_step, (struct reconcile_item){.id = (int64_t)member->id, .member = member->id});
        }
    }
    view_unref(view);
    memcpy(delivered, digest, sizeof digest);
    return BACKGROUND_DONE;
}

static struct background_task comparison = {.name = "boot-list", .run = compare_list, .gather_ms = GATHER_MS};

static void on_key_change(void)
{
    if (atomic_load(&is_leading)) {
        background_task_request(&comparison);
    }
}

static void on_other_change(void)
{
    if (atomic_load(&has_entries)) {
        on_key_change();
    }
}

void boot_tick(struct daemon *daemon, bool serves)
{
    static uint64_t seen_term; /* only the controller's thread uses these */
    static int64_t recheck_ms;
    const uint64_t term = daemon_leading_term(daemon);
    if (!serves || !daemon_clustered(daemon)) {
        return;
    }
    const bool was_leading = atomic_exchange(&is_leading, true);
    if (!was_leading || term != seen_term || (atomic_load(&has_entries) && time_mono_ms() >= recheck_ms)) {
        seen_term = term;
        recheck_ms = time_mono_ms() + RECHECK_MS;
        background_task_request(&comparison);
    }
}

void boot__register_delivery(void)
{
    static const char *const keys[] = {"instances*", "profiles_config", NULL};
    static const char *const others[] = {"profiles*",     "projects*",    "nodes*", "storage*",
                                         "volume_copies", NETWORK_TABLES, NULL};
    static const struct table_watch key_watch = {keys, on_key_change}, other_watch = {others, on_other_change};
    table_watch_add(&key_watch);
    table_watch_add(&other_watch);
    reconcile_add(&delivery_step);
}
