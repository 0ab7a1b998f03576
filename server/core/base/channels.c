/* Channels to members by id, which accept the cluster certificate of the day. Thread: any. */
#include "channels.h"

#include "keys.h"
#include "proto/rpc/backoff.h"
#include "proto/rpc/targets.h"
#include "bulk_channel.h"
#include "server/model/known_hosts.h"
#include "state.h"
#include "identity.h"
#include <inttypes.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

struct cached {
    uint64_t id;
    char address[ADDRESS_MAX], name[128];
    unsigned hosts_generation; /* of the IP addresses that the channel uses */
    struct rpc_channel *channel;
    struct rpc_channel *bulk; /* for volumes and images, behind which other calls would queue; NULL until it is needed */
    UT_hash_handle hh;
};

struct located { /* what a member said itself, where that is not what the view says */
    uint64_t id;
    char address[ADDRESS_MAX];
    UT_hash_handle hh;
};

static struct {
    pthread_mutex_t lock;
    struct cached *by_id;
    struct located *located;
    struct rpc_channel *self;
} channels = {.lock = PTHREAD_MUTEX_INITIALIZER};

static struct rpc_channel *self_channel(struct daemon *daemon)
{
    pthread_mutex_lock(&channels.lock);
    if (channels.self == NULL) {
        char *path = xasprintf("%s/grpc.socket", daemon->dir);
        channels.self = rpc_channel_unix(path);
        free(path);
    }
    struct rpc_channel *channel = rpc_channel_ref(channels.self);
    pthread_mutex_unlock(&channels.lock);
    return channel;
}

/* With the lock. */
static void forget(struct cached *cached)
{
    HASH_DEL(channels.by_id, cached);
    rpc_channel_unref(cached->channel);
    rpc_channel_unref(cached->bulk);
    free(cached);
}

static struct rpc_channel *connect_to(struct daemon *daemon, const char *address, const char *name)
{
    char *who = xasprintf("cluster member %s", name);
    struct rpc_channel *channel = rpc_channel_peer(address, who, identity_cluster_accepts, NULL, &daemon->server);
    free(who);
    return channel;
}

/* A working connection stays, whatever the resolver says meanwhile. */
static bool may_have_moved(const struct cached *cached)
{
    return cached->hosts_generation != known_hosts_generation() && !rpc_channel_is_connected(cached->channel);
}

static struct rpc_channel *find_channel(struct daemon *daemon, uint64_t id, bool is_bulk, struct error *err)
{
    if (id == daemon_id(daemon)) {
        return self_channel(daemon);
    }
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, id);
    struct rpc_channel *channel = NULL;
    if (member == NULL) {
        error_because(err, CAUSE_NO_MEMBER, STATUS_NOT_FOUND, "Cluster member not found");
    } else {
        pthread_mutex_lock(&channels.lock);
        struct cached *cached = NULL;
        HASH_FIND(hh, channels.by_id, &id, sizeof id, cached);
        struct located *located = NULL;
        HASH_FIND(hh, channels.located, &id, sizeof id, located);
        const char *address = located != NULL ? located->address : member->address;
        if (cached != NULL && (strcmp(cached->address, address) != 0 || strcmp(cached->name, member->name) != 0 || may_have_moved(cached))) {
            forget(cached);
            cached = NULL;
        }
        if (cached == NULL) {
            cached = xcalloc(1, sizeof *cached);
            cached->id = id;
            cached->hosts_generation = known_hosts_generation();
            snprintf(cached->address, sizeof cached->address, "%s", address);
            snprintf(cached->name, sizeof cached->name, "%s", member->name);
            cached->channel = connect_to(daemon, address, member->name);
            HASH_ADD(hh, channels.by_id, id, sizeof cached->id, cached);
        }
        if (is_bulk && cached->bulk != NULL && cached->hosts_generation != known_hosts_generation() && !rpc_channel_is_connected(cached->bulk)) {
            rpc_channel_unref(cached->bulk);
            cached->bulk = NULL;
        }
        if (is_bulk && cached->bulk == NULL) {
            cached->bulk = connect_to(daemon, address, member->name);
        }
        channel = rpc_channel_ref(is_bulk ? cached->bulk : cached->channel);
        pthread_mutex_unlock(&channels.lock);
    }
    view_unref(view);
    return channel;
}

struct rpc_channel *member_channel(struct daemon *daemon, uint64_t id, struct error *err)
{
    return find_channel(daemon, id, false, err);
}

struct rpc_channel *member_bulk_channel(struct daemon *daemon, uint64_t id, struct error *err)
{
    return find_channel(daemon, id, true, err);
}

static void locate(uint64_t id, const char *address)
{
    pthread_mutex_lock(&channels.lock);
    struct located *located = NULL;
    HASH_FIND(hh, channels.located, &id, sizeof id, located);
    if (located == NULL && address != NULL) {
        located = xcalloc(1, sizeof *located);
        located->id = id;
        HASH_ADD(hh, channels.located, id, sizeof located->id, located);
    }
    if (address != NULL) {
        snprintf(located->address, sizeof located->address, "%s", address);
    } else if (located != NULL) {
        HASH_DEL(channels.located, located);
        free(located);
    }
    pthread_mutex_unlock(&channels.lock);
}

/* A starting member contacts all others before it is ready. Their calls to it must work from then on.
 * member_reconnect() cannot serve here: this runs whenever a member makes contact, so it must keep a working
 * connection, and it must also help callers that already hold the channel. */
static void end_backoff(uint64_t id)
{
    pthread_mutex_lock(&channels.lock);
    struct cached *cached = NULL;
    HASH_FIND(hh, channels.by_id, &id, sizeof id, cached);
    struct rpc_channel *channel = cached != NULL ? rpc_channel_ref(cached->channel) : NULL;
    struct rpc_channel *bulk = cached != NULL && cached->bulk != NULL ? rpc_channel_ref(cached->bulk) : NULL;
    pthread_mutex_unlock(&channels.lock);
    if (bulk != NULL) {
        rpc_channel_end_backoff(bulk);
        rpc_channel_unref(bulk);
    }
    if (channel != NULL) {
        rpc_channel_end_backoff(channel);
        rpc_channel_unref(channel);
    }
}

void member_located(struct daemon *daemon, uint64_t id, const char *address)
{
    char canonical[ADDRESS_MAX];
    end_backoff(id);
    if (id == daemon_id(daemon) || address_canonical(address, canonical, sizeof canonical, ERROR_IGNORED) != STATUS_OK || strcmp(canonical, address) != 0 || address_wildcard(address)) {
        return;
    }
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, id);
    bool usual = member != NULL && strcmp(member->address, address) == 0, known = member != NULL && address_check(view, id, address, ERROR_IGNORED) == STATUS_OK;
    view_unref(view);
    pthread_mutex_lock(&channels.lock);
    struct located *located = NULL;
    HASH_FIND(hh, channels.located, &id, sizeof id, located);
    bool news = located != NULL ? strcmp(located->address, address) != 0 : !usual;
    pthread_mutex_unlock(&channels.lock);
    if (known && news) {
        log_info("member.located", "member=%" PRIu64 " address=%s", id, address);
        locate(id, usual ? NULL : address);
        raft_transport_moved(id);
    }
}

/* For a member whose certificate has just become acceptable. end_backoff() cannot serve here: the caller repeats its
 * call at once, and a failed channel may refuse calls until it has connected, whereas a new channel makes them wait. */
void member_reconnect(uint64_t id)
{
    pthread_mutex_lock(&channels.lock);
    struct cached *cached = NULL;
    HASH_FIND(hh, channels.by_id, &id, sizeof id, cached);
    if (cached != NULL) {
        forget(cached);
    }
    pthread_mutex_unlock(&channels.lock);
}

void member_moved(uint64_t id)
{
    locate(id, NULL);
    raft_transport_moved(id);
}

struct rpc_channel *member_channel_by_address(struct daemon *daemon, const char *address)
{
    const struct view *view = view_get();
    uint64_t id = 0;
    for (size_t i = 0; i < view->message->n_members; i++) {
        if (strcmp(view->message->members[i]->address, address) == 0) {
            id = view->message->members[i]->id;
        }
    }
    view_unref(view);
    if (id != 0) {
        return find_channel(daemon, id, true, ERROR_IGNORED);
    }
    return daemon_clustered(daemon) ? rpc_channel_peer(address, "a member", identity_cluster_accepts, NULL, &daemon->server) : NULL;
}

void members_forget_channels(void)
{
    pthread_mutex_lock(&channels.lock);
    struct cached *cached, *next;
    HASH_ITER(hh, channels.by_id, cached, next) {
        forget(cached);
    }
    struct located *located, *after;
    HASH_ITER(hh, channels.located, located, after) {
        HASH_DEL(channels.located, located);
        free(located);
    }
    if (channels.self != NULL) {
        rpc_channel_unref(channels.self);
        channels.self = NULL;
    }
    pthread_mutex_unlock(&channels.lock);
}

int address_check(const struct view *view, uint64_t member, const char *text, struct error *err)
{
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *other = view->message->members[i];
        if (other->id != member && strcmp(other->address, text) == 0) {
            return error_set(err, STATUS_ALREADY_EXISTS, "The address \"%s\" belongs to member \"%s\"", text, other->name);
        }
    }
    return STATUS_OK;
}
