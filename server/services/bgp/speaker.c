/* See speaker.h. */
#include "speaker.h"

#include "server/agent/bgp/bgp_addresses.h"
#include "server/agent/bgp/bird.h"
#include "server/agent/system/conditions.h"
#include "server/model/keys/key_table.h"
#include "server/services/config/watch.h"

#include <stdio.h>

enum {
    WATCH_CALL_MS = 3 * 60 * 1000, /* well above the time for which the leader holds the call */
    CALL_RETRY_MS = 1000,
    BIRD_RETRY_MS = 5000, /* between two starts of BIRD, and after it has refused a plan */
    DIGEST_BYTES = 65,
};

static struct {
    pthread_mutex_t lock; /* protects the rest, and is held while BIRD is changed */
    struct bird *bird;
    struct arena arena;
    struct settings keys; /* core.bgp_*, in `arena` */
    uint64_t version;     /* counts the changes of `keys`; 0 until the member serves */
    uint64_t followed;    /* the version with which the thread's current round began */
    int64_t restart_ms;   /* monotonic: BIRD is not restarted before */
    int port;             /* on which BIRD was last told to listen */
    bool running, down;
} speaker = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* ---- the server keys ---- */

static int64_t asn_of(const struct settings *keys)
{
    return key_integer(&server_keys, "core.bgp_asn", settings_get(keys, "core.bgp_asn"));
}

static bool enables_bgp(const struct settings *keys)
{
    return settings_get(keys, "core.bgp_address") != NULL && settings_get(keys, "core.bgp_routerid") != NULL &&
           asn_of(keys) != 0;
}

static int parse_router_id(const char *text, struct subnet *out, struct error *err)
{
    if (address_parse(text, out) != 0 || str_eq(text, "0.0.0.0")) {
        return error_invalid(err, "config.core.bgp_routerid",
                             "cannot set 'core.bgp_routerid' to '%s': it must be an IPv4 address other than 0.0.0.0",
                             text);
    }
    return STATUS_OK;
}

static int check_address(const char *address, struct error *err)
{
    struct bgp_identity identity = {0};
    if (bird_check_installed(err) != STATUS_OK || bgp_listen_resolve(address, &identity, err) != STATUS_OK ||
        bgp_listen_check(&identity, bird_running(speaker.bird) && identity.port == speaker.port, err) != STATUS_OK) {
        return error_prefix(err, "cannot set 'core.bgp_address' to '%s'", address);
    }
    return STATUS_OK;
}

/* Checks only what changes, so that a host that has lost BIRD or its address can still be configured. */
static int check_keys(const struct settings *keys, struct error *err)
{
    struct arena arena;
    struct subnet parsed;
    const char *address = settings_get(keys, "core.bgp_address");
    const char *router_id = settings_get(keys, "core.bgp_routerid");
    int status = STATUS_OK;
    arena_init(&arena);
    if (router_id != NULL && !str_eq(router_id, config_effective("core.bgp_routerid", &arena))) {
        status = parse_router_id(router_id, &parsed, err);
    }
    if (status == STATUS_OK && address != NULL && !str_eq(address, config_effective("core.bgp_address", &arena))) {
        pthread_mutex_lock(&speaker.lock);
        status = check_address(address, err);
        pthread_mutex_unlock(&speaker.lock);
    }
    arena_clear(&arena);
    return status;
}

/* ---- the thread ---- */

/* What the thread remembers between its rounds. */
struct follower {
    char digest[DIGEST_BYTES]; /* of the plan that BIRD has */
    struct error problem;      /* why BIRD does not announce the plan */
};

static bool restart_is_due(void)
{
    return bird_configured(speaker.bird) && !bird_running(speaker.bird) && time_mono_ms() >= speaker.restart_ms;
}

static bool call_is_wanted(void)
{
    pthread_mutex_lock(&speaker.lock);
    const bool wanted = speaker.followed == speaker.version && !restart_is_due();
    pthread_mutex_unlock(&speaker.lock);
    return wanted && background_pause(0);
}

static void note_outcome(struct follower *follower, const struct error *outcome)
{
    if (outcome->code == STATUS_OK && follower->problem.code == STATUS_OK) {
        return;
    }
    if (outcome->code != STATUS_OK && outcome->code != follower->problem.code) {
        log_warn("bgp.unavailable", "error=\"%s\"", outcome->text);
    }
    follower->problem = *outcome;
    const struct condition condition = {.kind = WARNING_BGP_UNAVAILABLE, .cause = outcome->text};
    conditions_replace(condition.kind, false, &condition, outcome->code == STATUS_OK ? 0 : 1);
}

/* Restarts a BIRD that has exited. Returns false, and counts the thread as ended, if there is nothing more to do. */
static bool begin_round(struct follower *follower, bool *serving)
{
    pthread_mutex_lock(&speaker.lock);
    *serving = speaker.version != 0;
    speaker.running = background_pause(0) && !speaker.down && (!*serving || enables_bgp(&speaker.keys));
    const bool running = speaker.running;
    if (speaker.followed != speaker.version) {
        speaker.followed = speaker.version;
        follower->digest[0] = '\0';
    }
    if (running && restart_is_due()) {
        struct error outcome = ERROR_INIT;
        speaker.restart_ms = time_mono_ms() + BIRD_RETRY_MS;
        if (bird_restore(speaker.bird, &outcome) != STATUS_OK) {
            note_outcome(follower, &outcome);
        }
        follower->digest[0] = '\0';
    }
    pthread_mutex_unlock(&speaker.lock);
    return running;
}

static int fetch_plan(const char *digest, struct arena *arena, Covey__Internal__V1__WatchBgpPlanResponse **out,
                      struct error *err)
{
    Covey__Internal__V1__WatchBgpPlanRequest request = COVEY__INTERNAL__V1__WATCH_BGP_PLAN_REQUEST__INIT;
    const struct rpc_options options = {.timeout_ms = WATCH_CALL_MS, .wanted = call_is_wanted};
    request.member = daemon_id(the_daemon);
    request.digest = arena_strdup(arena, digest);
    struct rpc_channel *self = member_channel(the_daemon, request.member, err);
    if (self == NULL) {
        return (int)err->code;
    }
    ProtobufCMessage *response = NULL;
    const int status =
        rpc_unary(self, "covey.internal.v1.Bgp", "WatchBgpPlan", &request.base, &response, arena, &options, err);
    rpc_channel_unref(self);
    *out = (Covey__Internal__V1__WatchBgpPlanResponse *)response;
    return status;
}

static int apply_locked(const Covey__Internal__V1__BgpPlan *plan, struct error *err)
{
    struct bgp_identity identity = {.asn = asn_of(&speaker.keys)};
    if (parse_router_id(settings_get(&speaker.keys, "core.bgp_routerid"), &identity.router_id, err) != STATUS_OK ||
        bgp_listen_resolve(settings_get(&speaker.keys, "core.bgp_address"), &identity, err) != STATUS_OK) {
        return (int)err->code;
    }
    speaker.port = identity.port;
    return bird_apply(speaker.bird, &identity, plan, err);
}

/* Waits for a new plan and applies it. Returns how long to pause before the next round. */
static int64_t follow_plan(struct follower *follower, struct arena *arena)
{
    Covey__Internal__V1__WatchBgpPlanResponse *response = NULL;
    struct error outcome = ERROR_INIT;
    const int status = fetch_plan(follower->digest, arena, &response, &outcome);
    if (status != STATUS_OK || response == NULL || response->plan == NULL) {
        log_debug("bgp.watch", "error=\"%s\"", outcome.text);
        return status == STATUS_CANCELLED && !call_is_wanted() ? 0 : CALL_RETRY_MS;
    }
    outcome = (struct error)ERROR_INIT;
    pthread_mutex_lock(&speaker.lock);
    if (speaker.followed == speaker.version && !speaker.down) {
        const bool applied = apply_locked(response->plan, &outcome) == STATUS_OK;
        snprintf(follower->digest, sizeof follower->digest, "%s", applied ? response->digest : "");
        note_outcome(follower, &outcome);
    }
    pthread_mutex_unlock(&speaker.lock);
    return outcome.code == STATUS_OK ? 0 : BIRD_RETRY_MS;
}

static void *follower_main(void *ud)
{
    struct follower follower = {.problem = ERROR_INIT};
    struct arena arena;
    bool serving = false;
    arena_init(&arena);
    while (begin_round(&follower, &serving)) {
        background_pause(serving ? follow_plan(&follower, &arena) : CALL_RETRY_MS);
        arena_clear(&arena);
    }
    note_outcome(&follower, &(const struct error)ERROR_INIT); /* A speaker that is disabled has no problem. */
    return NULL;
}

static void start_thread_locked(void)
{
    if (!speaker.running && background_pause(0)) {
        speaker.running = background_start("bgp", follower_main, NULL) == 0;
    }
}

static void keys_changed(const struct settings *keys)
{
    struct error err = ERROR_INIT;
    pthread_mutex_lock(&speaker.lock);
    arena_clear(&speaker.arena);
    speaker.keys = (struct settings){0};
    settings_overlay(&speaker.keys, keys, &speaker.arena);
    speaker.version++;
    if (enables_bgp(keys)) {
        start_thread_locked();
    } else if (bird_configured(speaker.bird) && bird_remove(speaker.bird, &err) != STATUS_OK) {
        log_warn("bgp.remove", "error=\"%s\"", err.text);
    }
    pthread_mutex_unlock(&speaker.lock);
}

void bgp_speaker_start(struct daemon *daemon)
{
    static const struct config_watcher watcher = {.prefix = "core.bgp_", .check = check_keys, .changed = keys_changed};
    pthread_mutex_lock(&speaker.lock);
    arena_init(&speaker.arena);
    speaker.bird = bird_open(daemon->dir);
    if (bird_configured(speaker.bird)) {
        start_thread_locked();
    }
    pthread_mutex_unlock(&speaker.lock);
    config_watch(&watcher);
}

void bgp_speaker_down(void)
{
    pthread_mutex_lock(&speaker.lock);
    speaker.down = true;
    if (speaker.bird != NULL) {
        bird_stop(speaker.bird);
    }
    pthread_mutex_unlock(&speaker.lock);
}
