/* See members.h. */
#include "members.h"

#include "client.h"
#include "member_probe.h"
#include "proto/core/cleanup.h"
#include "proto/rpc/backoff.h"
#include "proto/rpc/targets.h"
#include <sys/param.h>

enum {
    CHECK_MS = 10 * 1000,
    OUTAGE_CHECK_MS = 3000, /* while no member can serve */
    DISCOVERY_MS = 5000,
};

struct client_members {
    char *given, *fingerprint;
    struct identity identity; /* zeroed if the client has none */
    pthread_mutex_t lock;     /* protects the rest, and is held during a check, so that all calls share its result */
    struct client_link link;
    struct arena texts; /* those of the present and earlier links */
    struct member_list list;
    int64_t check_at_ms;
    bool has_no_leader; /* so a call has reported, whatever the member says when it is checked */
    client_move_hook *on_move;
};

static struct rpc_channel *open_channel(const char *address, void *ud)
{
    const struct client_members *members = ud;
    return rpc_channel_tls_within(address, members->fingerprint, NULL,
                                  members->identity.cert_pem != NULL ? &members->identity : NULL, CLIENT_CONNECT_MS);
}

struct client_members *client_members_create(const char *address, const char *fingerprint,
                                             const struct identity *identity)
{
    struct client_members *members = xcalloc(1, sizeof *members);
    members->given = xstrdup(address);
    members->fingerprint = xstrdup(fingerprint);
    if (identity != NULL) {
        members->identity = *identity;
        members->identity.cert_pem = xstrdup(identity->cert_pem);
        members->identity.key_pem = xstrdup(identity->key_pem);
    }
    pthread_mutex_init(&members->lock, NULL);
    arena_init(&members->texts);
    members->link =
        (struct client_link){.channel = open_channel(address, members), .address = members->given, .sole_project = ""};
    return members;
}

void client_members_destroy(struct client_members *members)
{
    if (members == NULL) {
        return;
    }
    client_link_release(&members->link);
    member_list_clear(&members->list);
    arena_clear(&members->texts);
    pthread_mutex_destroy(&members->lock);
    identity_free(&members->identity);
    free(members->fingerprint);
    free(members->given);
    free(members);
}

void client_members_remember(struct client_members *members, const char *directory)
{
    pthread_mutex_lock(&members->lock);
    member_list_open(&members->list, directory, members->fingerprint, members->given);
    members->check_at_ms = 0;
    pthread_mutex_unlock(&members->lock);
}

void client_members_on_move(struct client_members *members, client_move_hook *hook)
{
    pthread_mutex_lock(&members->lock);
    members->on_move = hook;
    pthread_mutex_unlock(&members->lock);
}

/* Begins with the present member, or after it if it has no leader. */
static void order_candidates(const struct client_members *members, struct addresses *ordered)
{
    AUTO(addresses_clear) struct addresses all = {0};
    addresses_add(&all, members->given);
    addresses_add_all(&all, &members->list.addresses);
    addresses_add(&all, members->link.address);
    size_t present = 0;
    while (present < all.count && !str_eq(all.items[present], members->link.address)) {
        present++;
    }
    for (size_t i = 0; i < all.count; i++) {
        addresses_add(ordered, all.items[(present + i + members->has_no_leader) % all.count]);
    }
}

/* Of members that cannot serve, the present one is as good as any. */
static const struct probe *find_best(const struct probe *probes, size_t count, const struct probe *present)
{
    for (size_t i = 0; i < count; i++) {
        if (probes[i].result == PROBE_SERVES) {
            return &probes[i];
        }
    }
    for (size_t i = 0; i < count && present->result != PROBE_CANNOT_SERVE; i++) {
        if (probes[i].result == PROBE_CANNOT_SERVE) {
            return &probes[i];
        }
    }
    return present;
}

/* Calls on the former channel continue, because they have their own references. */
static void adopt(struct client_members *members, const struct probe *chosen)
{
    struct client_link *link = &members->link;
    link->serves = chosen->result == PROBE_SERVES;
    if (!str_empty(chosen->members_version) && !str_eq(link->sole_project, chosen->sole_project)) {
        link->sole_project = arena_strdup(&members->texts, chosen->sole_project);
    }
    if (chosen->channel == link->channel) {
        return;
    }
    rpc_channel_unref(link->channel);
    link->channel = rpc_channel_ref(chosen->channel);
    link->address = arena_strdup(&members->texts, chosen->address);
    link->is_substitute = !str_eq(link->address, members->given);
    link->generation++;
    if (link->is_substitute && members->on_move != NULL) {
        members->on_move(members->given, link->address);
    }
}

static void check_locked(struct client_members *members, bool has_broken, const char *const *metadata, int64_t until_ms)
{
    AUTO(addresses_clear) struct addresses ordered = {0};
    order_candidates(members, &ordered);
    AUTO(free_memory) struct probe *probes = xcalloc(ordered.count, sizeof *probes);
    for (size_t i = 0; i < ordered.count; i++) {
        probes[i].address = ordered.items[i];
    }
    struct probe *present = &probes[members->has_no_leader ? ordered.count - 1 : 0];
    present->channel = rpc_channel_ref(members->link.channel);
    const struct probe_plan plan = {.open = open_channel,
                                    .ud = members,
                                    .metadata = metadata,
                                    .favors_first = !has_broken && !members->has_no_leader,
                                    .until_ms = until_ms};
    probes_run(probes, ordered.count, &plan);
    const struct probe *chosen = find_best(probes, ordered.count, present);
    adopt(members, chosen);
    if (members->link.serves && !member_list_is_current(&members->list, chosen->members_version)) {
        const int64_t limit_ms = MIN((until_ms - time_mono_ms()) / 2, DISCOVERY_MS); /* the rest is the call's */
        const struct member_source source = {.channel = chosen->channel,
                                             .metadata = metadata,
                                             .until_ms = time_mono_ms() + limit_ms,
                                             .version = chosen->members_version,
                                             .given = members->given};
        member_list_refresh(&members->list, &source);
    }
    for (size_t i = 0; i < ordered.count; i++) {
        rpc_channel_unref(probes[i].channel);
    }
    members->has_no_leader = false;
    const int64_t now_ms = time_mono_ms();
    const bool was_cut_short = now_ms >= until_ms; /* a call with more time may find a member */
    members->check_at_ms = now_ms + (members->link.serves ? CHECK_MS : was_cut_short ? 0 : OUTAGE_CHECK_MS);
}

struct client_link client_members_link(struct client_members *members, const char *const *metadata, int64_t until_ms)
{
    pthread_mutex_lock(&members->lock);
    const bool has_broken = members->link.serves && !rpc_channel_is_connected(members->link.channel);
    if (has_broken || time_mono_ms() >= members->check_at_ms) {
        check_locked(members, has_broken, metadata, until_ms);
    }
    pthread_mutex_unlock(&members->lock);
    return client_members_present(members);
}

struct client_link client_members_present(struct client_members *members)
{
    pthread_mutex_lock(&members->lock);
    const struct client_link link = members->link;
    rpc_channel_ref(link.channel);
    pthread_mutex_unlock(&members->lock);
    return link;
}

void client_link_release(struct client_link *link)
{
    rpc_channel_unref(link->channel);
    link->channel = NULL;
}

void client_members_suspect(struct client_members *members, const struct client_link *link, const struct error *failure)
{
    if (!link->serves || !client_is_loss(failure)) {
        return;
    }
    pthread_mutex_lock(&members->lock);
    if (members->link.generation == link->generation) {
        members->check_at_ms = 0;
        members->has_no_leader |= failure->cause == CAUSE_NO_LEADER;
    }
    pthread_mutex_unlock(&members->lock);
}
