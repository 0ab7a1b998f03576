/* covey.internal.v1.ZoneSource, from which the members' DNS servers get the zones, and the leader's periodic pass over
 * leases and zones. The pass runs only while some member asks, so a cluster without core.dns_address does no work. */
#include "covey/internal/v1/zones.rpc.h"
#include "leases.h"
#include "publish.h"
#include "server/core/scheduler/scheduler.h"

#include <stdatomic.h>
#include <stdcountof.h>
#include <string.h>

enum {
    PASS_INTERVAL_MS = 2000,
    PASS_SHARE = 10,      /* a pass takes at most one part in this many of a CPU */
    ASKED_MS = 10 * 1000, /* members ask every second */
};

typedef Covey__Internal__V1__PublishedZone PublishedZone;
typedef Covey__Internal__V1__ZonePeer Peer;

static _Atomic int64_t asked_until_ms;
static _Atomic int64_t pass_cpu_ms;
static atomic_bool contents_kept;

/* The digest of the last list, which holds while the database is unchanged. */
static struct {
    pthread_mutex_t lock; /* protects the rest */
    uint64_t term, revision;
    char digest[65];
} last_list = {.lock = PTHREAD_MUTEX_INITIALIZER};

struct listing {
    struct arena *arena;
    Covey__Internal__V1__PublishedZones *out;
};

static PublishedZone *zone_for_row(const struct listing *listing, struct sql_stmt *row)
{
    Covey__Internal__V1__PublishedZones *out = listing->out;
    if (out->n_zones == 0 || !str_eq(out->zones[out->n_zones - 1]->name, sql_text(row, 0))) {
        PublishedZone *zone = arena_alloc(listing->arena, sizeof *zone);
        covey__internal__v1__published_zone__init(zone);
        zone->name = arena_strdup(listing->arena, sql_text(row, 0));
        zone->version = zone_version(listing->arena, sql_int(row, 1), sql_text(row, 2));
        out->zones = (PublishedZone **)arena_grow(listing->arena, (void *)out->zones, out->n_zones, sizeof(void *));
        out->zones[out->n_zones++] = zone;
    }
    return out->zones[out->n_zones - 1];
}

/* The keys come sorted, so those of one peer are adjacent. */
static void add_peer_key(PublishedZone *zone, const char *key, const char *value, struct arena *arena)
{
    const char *start = key + strlen("peers.");
    const size_t length = strcspn(start, ".");
    char *name = arena_strndup(arena, start, length);
    if (zone->n_peers == 0 || !str_eq(zone->peers[zone->n_peers - 1]->name, name)) {
        Peer *peer = arena_alloc(arena, sizeof *peer);
        covey__internal__v1__zone_peer__init(peer);
        peer->name = name;
        zone->peers = (Peer **)arena_grow(arena, (void *)zone->peers, zone->n_peers, sizeof(void *));
        zone->peers[zone->n_peers++] = peer;
    }
    Peer *peer = zone->peers[zone->n_peers - 1];
    *(str_eq(start + length, ".key") ? &peer->key : &peer->address) = arena_strdup(arena, value);
}

static int read_listing(struct sql *sql, void *ud, struct error *err)
{
    const struct listing *listing = ud;
    covey__internal__v1__published_zones__init(listing->out);
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT lower(z.name), z.serial, z.digest, c.key, c.value FROM networks_zones AS z"
                  " CROSS JOIN networks_zones_config AS c ON c.network_zone_id = z.id"
                  " AND c.key >= 'peers.' AND c.key < 'peers/' ORDER BY z.name, c.key",
                  "");
    while (sql_next(rows)) {
        add_peer_key(zone_for_row(listing, rows), sql_text(rows, 3), sql_text(rows, 4), listing->arena);
    }
    return sql_done(rows, err);
}

/* A zone that cannot be published keeps its version, and does not hold up the others. */
static void publish_or_log(const char *name, enum db_consistency consistency)
{
    struct error err = ERROR_INIT;
    const int status = zone_publish(name, consistency, &err);
    if (status != STATUS_OK && status != STATUS_NOT_FOUND && daemon_leads(the_daemon)) {
        log_warn("zone.publish", "zone=%s error=\"%s\"", name, err.text);
        scheduler_fail(&err);
    }
}

static int read_nothing(struct sql *sql, void *ud, struct error *err)
{
    return STATUS_OK;
}

static bool is_last_list(const char *digest, uint64_t term, uint64_t revision)
{
    pthread_mutex_lock(&last_list.lock);
    const bool same = last_list.term == term && last_list.revision == revision && str_eq(last_list.digest, digest);
    pthread_mutex_unlock(&last_list.lock);
    return same;
}

static int build_list(struct listing *listing, uint64_t term, struct error *err)
{
    uint64_t revision = 0;
    if (daemon_read(the_daemon, DB_LOCAL, read_listing, listing, &revision, err) != STATUS_OK) {
        return (int)err->code;
    }
    uint8_t *packed = arena_alloc(listing->arena, protobuf_c_message_get_packed_size(&listing->out->base) + 1);
    char digest[sizeof last_list.digest];
    sha256_hex(packed, protobuf_c_message_pack(&listing->out->base, packed), digest);
    listing->out->digest = arena_strdup(listing->arena, digest);
    pthread_mutex_lock(&last_list.lock);
    last_list.term = term;
    last_list.revision = revision;
    memcpy(last_list.digest, digest, sizeof digest);
    pthread_mutex_unlock(&last_list.lock);
    return STATUS_OK;
}

static int list_published(struct rpc_call *call, const Covey__Internal__V1__ListPublishedZonesRequest *request,
                          Covey__Internal__V1__PublishedZones **response, struct error *err, void *ud)
{
    struct listing listing = {rpc_arena(call), arena_alloc(rpc_arena(call), sizeof *listing.out)};
    atomic_store(&asked_until_ms, time_mono_ms() + ASKED_MS);
    for (size_t i = 0; i < request->n_awaited; i++) {
        publish_or_log(request->awaited[i], DB_LINEARIZABLE);
    }
    const uint64_t term = daemon_term(the_daemon);
    uint64_t revision = 0;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_nothing, NULL, &revision, err) != STATUS_OK) {
        return (int)err->code;
    }
    covey__internal__v1__published_zones__init(listing.out);
    listing.out->digest = request->known_digest;
    if (!is_last_list(request->known_digest, term, revision) && build_list(&listing, term, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_eq(listing.out->digest, request->known_digest)) {
        listing.out->n_zones = 0;
    }
    *response = listing.out;
    return STATUS_OK;
}

static int get_content(struct rpc_call *call, const Covey__Internal__V1__GetZoneContentRequest *request,
                       Covey__Internal__V1__ZoneContent **response, struct error *err, void *ud)
{
    *response = arena_alloc(rpc_arena(call), sizeof **response);
    covey__internal__v1__zone_content__init(*response);
    return zone_published_content(request->name, rpc_arena(call), *response, err);
}

static bool is_asked(void)
{
    return time_mono_ms() < atomic_load(&asked_until_ms);
}

static bool is_pass_due(int64_t elapsed_ms)
{
    return (is_asked() || atomic_load(&contents_kept)) && elapsed_ms >= PASS_INTERVAL_MS &&
           elapsed_ms >= PASS_SHARE * atomic_load(&pass_cpu_ms);
}

static int64_t thread_cpu_ms(void)
{
    struct timespec used = {0};
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used);
    return used.tv_sec * 1000 + used.tv_nsec / 1000000;
}

static void publish_all(void)
{
    const int64_t start_ms = thread_cpu_ms();
    struct error err = ERROR_INIT;
    struct arena arena;
    Covey__Internal__V1__PublishedZones zones = COVEY__INTERNAL__V1__PUBLISHED_ZONES__INIT;
    struct listing listing = {&arena, &zones};
    arena_init(&arena);
    if ((daemon_read(the_daemon, DB_LOCAL, read_listing, &listing, NULL, &err) != STATUS_OK ||
         (zones.n_zones > 0 && zone_leases_collect(&err) != STATUS_OK)) &&
        daemon_leads(the_daemon)) {
        log_warn("zone.leases", "error=\"%s\"", err.text);
        scheduler_fail(&err);
    }
    for (size_t i = 0; i < zones.n_zones && daemon_leads(the_daemon) && background_pause(0); i++) {
        publish_or_log(zones.zones[i]->name, DB_LOCAL);
    }
    arena_clear(&arena);
    atomic_store(&pass_cpu_ms, thread_cpu_ms() - start_ms);
}

static void run_pass(void)
{
    if (is_asked()) {
        publish_all();
    }
    atomic_store(&contents_kept, zone_contents_sweep());
}

void zone_source_bind(void)
{
    static const struct scheduler_job job = {.name = "zones", .is_due = is_pass_due, .run = run_pass};
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Internal_ZoneSource, ListPublishedZones, list_published),
        RPC_METHOD(Internal_ZoneSource, GetZoneContent, get_content),
    };
    rpc_bind("covey.internal.v1.ZoneSource", bindings, countof(bindings), NULL);
    scheduler_add(&job);
}
