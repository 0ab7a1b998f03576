/* Asks the other members whether they know of a stop or a replacement that this member has missed. */
#include "private.h"

#include "server/cluster/members.h"

enum { ANSWER_MS = 3000 };

struct peer {
    const Covey__Internal__V1__ViewMember *member;
    struct arena arena;
    const BootList *list; /* NULL without an answer */
    bool refuses;         /* it does not count this server as a member */
};

/* The view is outdated, so this also calls members that it shows as offline. */
static void ask_peer(void *ud, size_t index, struct arena *unused)
{
    struct peer *peer = &((struct peer *)ud)[index];
    const Covey__V1__Empty request = COVEY__V1__EMPTY__INIT;
    ProtobufCMessage *answer = NULL;
    if (peer->member->id == daemon_id(the_daemon) || peer->member->state == MEMBER_PENDING) {
        return;
    }
    struct rpc_channel *channel = member_channel(the_daemon, peer->member->id, ERROR_IGNORED);
    if (channel == NULL) {
        return;
    }
    const int status = rpc_unary(channel, "covey.internal.v1.BootAgent", "GetList", &request.base, &answer,
                                 &peer->arena, &(struct rpc_options){.timeout_ms = ANSWER_MS}, ERROR_IGNORED);
    rpc_channel_unref(channel);
    peer->list = status == STATUS_OK ? (const BootList *)answer : NULL;
    peer->refuses = status == STATUS_PERMISSION_DENIED || status == STATUS_UNAUTHENTICATED;
}

static bool is_newer(const BootList *a, const BootList *b)
{
    return a->epoch != b->epoch ? a->epoch > b->epoch : a->revision > b->revision;
}

static bool may_start(const BootList *own, const BootEntry *entry)
{
    return entry->member == own->member && str_empty(entry->obstacle);
}

/* The obstacles are stored, because the peer may be off at the next boot. */
static void learn_from(const struct peer *peer, BootList *own, struct arena *arena)
{
    struct error err = ERROR_INIT;
    bool has_changed = false;
    for (size_t i = 0; i < own->n_entries; i++) {
        const BootEntry *theirs = boot__find(peer->list, own->entries[i]);
        const char *obstacle =
            theirs != NULL ? theirs->obstacle : "it was replaced or deleted, or no longer has " WITHOUT_QUORUM_KEY;
        if (may_start(own, own->entries[i]) && !str_empty(obstacle)) {
            own->entries[i]->obstacle = arena_printf(arena, "member %s knows that %s", peer->member->name, obstacle);
            has_changed = true;
        }
    }
    if (has_changed && boot__store_list(own, arena, ERROR_IGNORED, &err) != STATUS_OK) {
        log_warn("instances.without_quorum", "error=\"%s\"", err.text);
    }
}

static void note_refusal(const struct peer *peer, BootList *own, struct arena *arena)
{
    for (size_t i = 0; i < own->n_entries; i++) {
        if (may_start(own, own->entries[i])) {
            own->entries[i]->obstacle =
                arena_printf(arena, "%s does not accept this server as a cluster member", peer->member->name);
        }
    }
}

void boot__ask_peers(BootList *own, struct arena *arena)
{
    const struct view *view = view_get();
    const size_t count = view->message->n_members;
    struct peer *peers = arena_alloc(arena, (count + 1) * sizeof *peers);
    const struct peer *newest = NULL;
    for (size_t i = 0; i < count; i++) {
        peers[i].member = view->message->members[i];
        arena_init(&peers[i].arena);
    }
    members_each(count, ask_peer, peers);
    for (size_t i = 0; i < count; i++) {
        if (peers[i].list != NULL && is_newer(peers[i].list, newest != NULL ? newest->list : own)) {
            newest = &peers[i];
        }
    }
    if (newest != NULL) {
        learn_from(newest, own, arena);
    }
    for (size_t i = 0; i < count; i++) {
        if (peers[i].refuses) {
            note_refusal(&peers[i], own, arena);
        }
        arena_clear(&peers[i].arena);
    }
    view_unref(view);
}
