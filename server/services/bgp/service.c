/* covey.internal.v1.Bgp, on the leader. Each member that speaks BGP keeps one WatchBgpPlan call open, so the leader
 * tracks no members, and one that was offline catches up with its next call. */
#include "covey/internal/v1/bgp.rpc.h"
#include "plan.h"
#include "server/cluster/members.h"
#include "server/cluster/noun.h"
#include "server/core/base/table_watch.h"
#include "speaker.h"

#include <stdatomic.h>
#include <stdcountof.h>

enum {
    WATCH_MS = 60 * 1000, /* then the member gets its plan again, and looks up its own addresses again */
    LOOK_MS = 500,        /* how often a call looks for changes of the database and of instances' states */
};

typedef Covey__Internal__V1__BgpPlan Plan;
typedef Covey__Internal__V1__WatchBgpPlanResponse WatchResponse;

static atomic_uint_fast64_t changes = 1; /* counts the changes of the catalog's tables */

/* All calls share one catalog. */
static struct {
    pthread_mutex_t lock; /* protects the rest, and is held while the catalog is read */
    struct arena arena;
    struct bgp_catalog catalog;
    uint64_t loaded; /* the value of `changes` that the catalog reflects; 0 for none */
    int64_t loaded_ms;
} cache = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void tables_changed(void)
{
    atomic_fetch_add(&changes, 1);
}

static int read_catalog(struct sql *sql, void *ud, struct error *err)
{
    arena_clear(&cache.arena);
    return bgp_catalog_load(sql, &cache.arena, &cache.catalog, err);
}

static int reload_locked(struct error *err)
{
    const uint64_t now = atomic_load(&changes);
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_catalog, NULL, NULL, err);
    cache.loaded = status == STATUS_OK ? now : 0;
    cache.loaded_ms = time_mono_ms();
    return status;
}

/* The state of one WatchBgpPlan call. */
struct plan_watch {
    struct rpc_call *call;
    const Covey__Internal__V1__WatchBgpPlanRequest *request;
    struct arena arena; /* holds the share */
    struct bgp_share share;
    uint64_t seen; /* the value of `changes` that the share reflects */
    bool compared; /* the plan from the current share has been compared with the member's plan */
};

/* Puts the plan into the response if the member lacks it, or if `always` is set. */
static void offer_plan(const struct plan_watch *watch, bool always, WatchResponse *out)
{
    struct arena scratch;
    char digest[65];
    arena_init(&scratch);
    const Plan *plan = bgp_share_plan(&watch->share, &scratch);
    uint8_t *packed = arena_alloc(&scratch, protobuf_c_message_get_packed_size(&plan->base) + 1);
    const size_t size = protobuf_c_message_pack(&plan->base, packed);
    sha256_hex(packed, size, digest);
    if (always || !str_eq(digest, watch->request->digest)) {
        struct arena *arena = rpc_arena(watch->call);
        out->plan = covey__internal__v1__bgp_plan__unpack(&arena->allocator, size, packed);
        out->digest = arena_strdup(arena, digest);
    }
    arena_clear(&scratch);
}

/* However many members watch, changes cause at most one reading of the catalog in each LOOK_MS. */
static int update_share(struct plan_watch *watch, struct error *err)
{
    int status = STATUS_OK;
    pthread_mutex_lock(&cache.lock);
    if (cache.loaded == 0 || (cache.loaded != atomic_load(&changes) && time_mono_ms() - cache.loaded_ms >= LOOK_MS)) {
        status = reload_locked(err);
    }
    if (status == STATUS_OK && watch->seen != cache.loaded) {
        arena_clear(&watch->arena);
        watch->share = bgp_share_take(&cache.catalog, watch->request->member, &watch->arena);
        watch->seen = cache.loaded;
        watch->compared = false;
    }
    pthread_mutex_unlock(&cache.lock);
    return status;
}

static int look_for_news(struct plan_watch *watch, bool last, WatchResponse *out, struct error *err)
{
    if (update_share(watch, err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Without the member's reports its instances would seem stopped, and their routes would be withdrawn. */
    if (watch->share.depends_on_instances && !attach_member_ready(watch->request->member)) {
        return STATUS_OK;
    }
    if (bgp_share_refresh(&watch->share)) {
        watch->compared = false;
    }
    if ((!watch->compared || last) && daemon_leads(the_daemon)) {
        offer_plan(watch, last, out);
        watch->compared = true;
    }
    return STATUS_OK;
}

static int watch_plan(struct rpc_call *call, const Covey__Internal__V1__WatchBgpPlanRequest *request,
                      WatchResponse **response, struct error *err, void *ud)
{
    const int64_t end_ms = time_mono_ms() + WATCH_MS;
    struct plan_watch watch = {.call = call, .request = request};
    WatchResponse *out = *response = arena_alloc(rpc_arena(call), sizeof *out);
    covey__internal__v1__watch_bgp_plan_response__init(out);
    arena_init(&watch.arena);
    int status = STATUS_OK;
    for (bool more = true; more;) {
        const bool last = time_mono_ms() >= end_ms;
        status = look_for_news(&watch, last, out, err);
        more = status == STATUS_OK && out->plan == NULL && !last && background_pause(LOOK_MS) &&
               !rpc_call_cancelled(call) && daemon_leads(the_daemon);
    }
    arena_clear(&watch.arena);
    return status;
}

static int get_plan(struct rpc_call *call, const Covey__V1__Empty *request, Plan **response, struct error *err,
                    void *ud)
{
    const uint64_t member = member_asked(call);
    pthread_mutex_lock(&cache.lock);
    if (reload_locked(err) != STATUS_OK) {
        pthread_mutex_unlock(&cache.lock);
        return (int)err->code;
    }
    struct bgp_share share = bgp_share_take(&cache.catalog, member, rpc_arena(call));
    pthread_mutex_unlock(&cache.lock);
    bgp_share_refresh(&share);
    for (size_t i = 0; i < share.peer_count; i++) {
        share.peers[i]->password = arena_strdup(rpc_arena(call), "");
    }
    *response = bgp_share_plan(&share, rpc_arena(call));
    return STATUS_OK;
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_Bgp, WatchBgpPlan, watch_plan),
        RPC_METHOD(Internal_Bgp, GetBgpPlan, get_plan),
    };
    static const struct table_watch watch = {bgp_catalog_tables, tables_changed};
    arena_init(&cache.arena);
    rpc_bind("covey.internal.v1.Bgp", bindings, countof(bindings), NULL);
    table_watch_add(&watch);
    network_check_register(bgp_routers_check);
    bgp_speaker_start(daemon);
}

const struct noun bgp_noun = {.bind = bind_methods};
