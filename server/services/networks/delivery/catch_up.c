/* See catch_up.h. */
#include "catch_up.h"

#include "overlay.h"
#include "rules.h"
#include "server/cluster/members.h"
#include "server/services/networks/networks_member.h"
#include "server/services/networks/read/nic_networks.h"
#include "server/services/ovn/ovn.h"
#include "storage/late_commits.h"

#include "proto/core/cleanup.h"
#include <stdlib.h>

/* ---- calls ---- */

int network_call_agent(uint64_t member, const char *method, const ProtobufCMessage *request, struct arena *arena,
                       struct error *err)
{
    ProtobufCMessage *response = NULL;
    return agent_call(the_daemon, member, method, request, &response, arena, NETWORK_AGENT_TIMEOUT_MS, err);
}

int network_defer_if_unreachable(uint64_t member, struct error *err)
{
    if (err->code != STATUS_UNAVAILABLE || err->not_leader || member == daemon_id(the_daemon)) {
        return (int)err->code;
    }
    log_info("network.deferred", "member=%llu reason=\"%s\"", (unsigned long long)member, err->text);
    networks_member_missed(member);
    *err = (struct error)ERROR_INIT;
    return STATUS_OK;
}

/* ---- which members are up to date ---- */

struct member_progress {
    uint64_t member;
    uint64_t missed; /* changes with every missed change and every term */
    bool current;
};

static struct {
    pthread_mutex_t lock; /* protects the rest */
    uint64_t term, counter;
    struct member_progress *members;
    size_t count;
} progress = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* Takes progress.lock. A new leader does not know what its predecessor delivered, so it starts with no member. */
static struct member_progress *lock_progress(uint64_t member)
{
    const uint64_t term = daemon_leading_term(the_daemon);
    pthread_mutex_lock(&progress.lock);
    if (progress.term != term) {
        progress.term = term;
        progress.count = 0;
    }
    for (size_t i = 0; i < progress.count; i++) {
        if (progress.members[i].member == member) {
            return &progress.members[i];
        }
    }
    progress.members = xrealloc(progress.members, (progress.count + 1) * sizeof *progress.members);
    progress.members[progress.count] = (struct member_progress){.member = member, .missed = ++progress.counter};
    return &progress.members[progress.count++];
}

void networks_member_missed(uint64_t member)
{
    struct member_progress *entry = lock_progress(member);
    entry->missed = ++progress.counter;
    entry->current = false;
    pthread_mutex_unlock(&progress.lock);
    networks_sync_member(the_daemon, member);
}

void networks_all_missed(void)
{
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_members; i++) {
        if (view->message->members[i]->state != MEMBER_PENDING) {
            networks_member_missed(view->message->members[i]->id);
        }
    }
    view_unref(view);
}

void networks_follow_late_commits(void)
{
    static uint64_t seen;
    const uint64_t late = db_late_commits();
    if (late != seen) {
        seen = late;
        networks_all_missed();
    }
}

uint64_t networks_sync_begin(uint64_t member)
{
    const uint64_t missed = lock_progress(member)->missed;
    pthread_mutex_unlock(&progress.lock);
    return missed;
}

void networks_sync_succeeded(uint64_t member, uint64_t begun)
{
    struct member_progress *entry = lock_progress(member);
    if (entry->missed == begun) {
        entry->current = true;
    }
    pthread_mutex_unlock(&progress.lock);
}

static bool is_current(uint64_t member)
{
    const bool current = lock_progress(member)->current;
    pthread_mutex_unlock(&progress.lock);
    return current;
}

/* ---- before a start ---- */

struct attachments {
    int64_t project;
    const struct device_set *devices;
    struct arena *arena;
    struct stored_network *networks; /* one for each device */
};

static int read_attachments(struct sql *sql, void *ud, struct error *err)
{
    const struct attachments *in = ud;
    for (size_t i = 0; i < in->devices->count; i++) {
        if (networks_load_for_nic(sql, in->project, &in->devices->items[i], &in->networks[i], in->arena, err) !=
            STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* An outage of OVN does not prevent a start: the NIC gets its connection when OVN is back. */
static void wait_for_ovn(const struct stored_network *network)
{
    struct error err = ERROR_INIT;
    if (ovn_wait_briefly(network->row.id, &err) != STATUS_OK) {
        log_warn("network.ovn", "network=%s project=%s error=\"%s\"", network->row.name, network->project, err.text);
    }
}

/* Only the instance's own networks are synchronized, so that a broken network stops no unrelated instance. */
static int catch_up_networks(uint64_t member, int64_t project, const struct device_set *devices, struct arena *arena,
                             struct error *err)
{
    struct attachments in = {project, devices, arena, arena_alloc(arena, (devices->count + 1) * sizeof *in.networks)};
    if (daemon_read(the_daemon, DB_LOCAL, read_attachments, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool current = is_current(member);
    bool has_rules = current;
    for (size_t i = 0; i < devices->count; i++) {
        const char *name = networks_of_device(&devices->items[i]);
        if (in.networks[i].row.type_id == NETWORK_OVN) {
            wait_for_ovn(&in.networks[i]);
            continue;
        }
        if (name == NULL || network_name_check(name, ERROR_IGNORED) != STATUS_OK) {
            continue;
        }
        if (!has_rules && rules_send_to_member(member, arena, err) != STATUS_OK) {
            networks_member_missed(member);
            return error_prefix(err, "Failed to update the member's network ACLs and forwards");
        }
        has_rules = true;
        if ((current ? overlay_deliver(member, name, false, err) : network_sync_one(member, name, arena, err)) !=
            STATUS_OK) {
            return error_prefix(err, "Failed to start device \"%s\": Failed to update network \"%s\"",
                                devices->items[i].name, name);
        }
    }
    return STATUS_OK;
}

int networks_catch_up(uint64_t member, int64_t project, const struct device_set *devices, struct error *err)
{
    if (!member_online(the_daemon, member)) {
        return STATUS_OK; /* The start itself reports this. */
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return catch_up_networks(member, project, devices, &arena, err);
}
