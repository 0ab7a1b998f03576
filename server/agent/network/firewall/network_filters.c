/* Receives changes of the cluster's ACLs and forwards, and applies each to the networks and NICs that use it. Any
 * thread. */
#include "firewall.h"
#include "nic_acls.h"
#include "proto/rpc/codec.h"
#include "server/agent/network/backends/backend_probes.h"
#include "server/agent/network/backends/conntrack.h"
#include "server/agent/network/dhcp_reservations.h"
#include "server/agent/network/isolation/isolation.h"

#include <stdlib.h>

static bool uses_any_acl(const struct network *network, const json_t *names)
{
    char name[ACL_ITEM_BYTES];
    for (const char *at = network__get(network, "security.acls"); config__next_item(&at, name, sizeof name);) {
        if (json_object_get(names, name) != NULL) {
            return true;
        }
    }
    return false;
}

/* A failure does not keep the other networks from their change. A network that is down gets it when it comes up. */
static int apply_changes(const struct host *host, const struct rule_changes *changes, struct error *err)
{
    const struct networks *all = host->networks;
    int status = json_object_size(changes->acls) > 0 ? nic_acls__refresh(host, false, err) : STATUS_OK;
    json_t *none = json_object();
    for (const struct network *network = all->all; network != NULL; network = network->hh.next) {
        json_t *forwards = json_object_get(changes->forwards, network->name);
        struct error one = ERROR_INIT;
        if (network->up && network->driver->plan_firewall != NULL &&
            (forwards != NULL || (json_object_size(changes->acls) > 0 && uses_any_acl(network, changes->acls))) &&
            firewall__apply(network, forwards != NULL ? forwards : none, &one) != STATUS_OK) {
            *err = one;
            status = (int)one.code;
        }
        if (network->up && forwards != NULL && reservations__apply(network, forwards, &one) != STATUS_OK) {
            *err = one;
            status = (int)one.code;
        }
    }
    json_decref(none);
    return status;
}

/* The forwards are copied, because the flows are deleted without the lock. */
static void list_udp_forwards(const struct networks *all, const struct rule_changes *changes, struct arena *arena,
                              struct conntrack_routes *out)
{
    const char *listen = NULL;
    const json_t *network = NULL;
    json_object_foreach(changes->udp, listen, network)
    {
        const Covey__V1__NetworkForward *forward =
            json_is_string(network) ? rule_store_forward(all->rules, json_string_value(network), listen) : NULL;
        conntrack_routes_add_forward(
            out, listen, forward != NULL ? (const Covey__V1__NetworkForward *)codec_copy(&forward->base, arena) : NULL);
    }
}

int networks__change_rules(struct host *host, const Covey__Internal__V1__NetworkRulesChange *change, bool complete,
                           struct error *err)
{
    struct networks *all = host->networks;
    struct rule_changes changes = {0};
    struct conntrack_routes removed = {0};
    struct conntrack_routes forwards = {0};
    struct arena arena;
    arena_init(&arena);
    pthread_mutex_lock(&all->lock);
    int status = rule_store_update(all->rules, change, complete, &changes, err);
    if (status == STATUS_OK) {
        failover__update(all); /* first, so that the file never lacks an address that the kernel has */
        /* The rules take effect even if the disk is full. */
        const int saved = rule_store_save(all->rules, err);
        const int followed = backends__follow_rules(all, changes.forwards, &removed, err);
        const int applied = apply_changes(host, &changes, err);
        status = applied != STATUS_OK ? applied : followed != STATUS_OK ? followed : saved;
        list_udp_forwards(all, &changes, &arena, &forwards);
    }
    struct error isolating = ERROR_INIT;
    if (change->rules != NULL && change->rules->isolation != NULL &&
        isolation__set_policy(all, change->rules->isolation, &isolating) != STATUS_OK && status == STATUS_OK) {
        *err = isolating;
        status = (int)err->code;
    }
    if (status != STATUS_OK) {
        repair__schedule_now(all);
    }
    void (*forwards_changed)(struct host * host) = changes.first_or_last_forward ? all->forwards_changed : NULL;
    pthread_mutex_unlock(&all->lock);
    conntrack_forget(&removed, false);
    conntrack_follow_forwards(&forwards);
    free(removed.items);
    free(forwards.items);
    arena_clear(&arena);
    if (forwards_changed != NULL) {
        forwards_changed(host);
    }
    rule_changes_free(&changes);
    return status;
}

void networks__watch_forwards(struct host *host, void (*changed)(struct host *host))
{
    pthread_mutex_lock(&host->networks->lock);
    host->networks->forwards_changed = changed;
    pthread_mutex_unlock(&host->networks->lock);
}

bool networks__has_forwards(struct host *host, const char *network)
{
    pthread_mutex_lock(&host->networks->lock);
    const bool found = rule_store_forwards(host->networks->rules, network) != NULL;
    pthread_mutex_unlock(&host->networks->lock);
    return found;
}
