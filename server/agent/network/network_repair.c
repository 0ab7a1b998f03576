/* Finds what this host has lost of its networks, such as a bridge, a tunnel or firewall rules, and restores it. What
 * cannot be restored is a condition. Runs on the watcher's thread.
 *
 * The check starts no program. It reads the links only after the kernel has announced a change, and the rules only
 * after another program has changed any. */
#include "server/agent/network/firewall/firewall.h"
#include "server/agent/network/firewall/nic_acls.h"
#include "server/agent/network/isolation/isolation.h"
#include "server/agent/network/ovn/ovn_private.h"

#include "server/agent/system/netlink.h"

#include <stdlib.h>
#include <unistd.h>

enum { CHECK_MS = 5000, RETRY_MS_MAX = 20000 };

void network__report(const struct network *network, enum network_fault fault, const char *reason)
{
    static const struct {
        enum warning_kind kind;
        const char *part, *cause;
    } faults[] = {
        [FAULT_SETUP] = {WARNING_NETWORK_UNAVAILABLE, "setup", "The network cannot be set up"},
        [FAULT_DNSMASQ] = {WARNING_NETWORK_UNAVAILABLE, "dnsmasq", "The DHCP and DNS server is not running"},
        [FAULT_DNS_SILENT] = {WARNING_NETWORK_UNAVAILABLE, "dns", "The DHCP and DNS server does not answer"},
        [FAULT_FIREWALL] = {WARNING_NETWORK_RULES, "firewall", "NAT, ACLs and forwards are not applied"},
        [FAULT_NAMES] = {WARNING_NETWORK_RULES, "names", "The names and addresses of instances are outdated"},
    };
    struct condition condition = {
        .kind = faults[fault].kind, .object = CONDITION_NETWORK, .name = network->name, .part = faults[fault].part};
    if (reason == NULL) {
        condition_clear(&condition);
        return;
    }
    char *cause = xasprintf("%s: %s", faults[fault].cause, reason);
    condition.cause = cause;
    condition_set(&condition);
    free(cause);
}

void repair__schedule_now(struct networks *all)
{
    all->repair.due_ms = 0;
    networks__wake_watcher(all);
}

/* Returns NULL if no link has changed since the last check. */
static struct host_links *read_changed_links(struct network_repair *repair)
{
    if (repair->link_events < 0) {
        host_links_subscribe(&repair->link_events, ERROR_IGNORED); /* Without them, each check reads the links. */
        repair->links_checked = false;
    }
    if (repair->link_events >= 0 && !netlink__drain(repair->link_events) && repair->links_checked) {
        return NULL;
    }
    struct host_links *links = host_links_read(ERROR_IGNORED); /* A concurrent change interrupts it. */
    repair->links_checked = links != NULL;
    return links;
}

static void restore_network(struct host *host, struct network *network)
{
    struct error err = ERROR_INIT;
    if (time_mono_ms() < network->retry_ms) {
        return;
    }
    if (network__restore(network, &err) == STATUS_OK) {
        log_info("network.restored", "network=%s", network->name);
        network->failures = 0;
        ovn__follow_network(host, network->name);
        return;
    }
    const int64_t pause_ms = network->failures++ * CHECK_MS;
    network->retry_ms = time_mono_ms() + (pause_ms < RETRY_MS_MAX ? pause_ms : RETRY_MS_MAX);
    network__report(network, FAULT_SETUP, err.text);
}

/* Returns whether it has restored the network's links or rules. */
static bool check_network(struct host *host, struct network *network, const struct host_links *links)
{
    const struct network_driver *driver = network->driver;
    const char *loss = network->up && driver->find_loss != NULL ? driver->find_loss(network, links) : NULL;
    const bool broken = loss != NULL || !network->up || firewall__is_damaged(network);
    struct error err = ERROR_INIT;
    if (loss != NULL) {
        log_warn("network.lost", "network=%s text=\"%s\"", network->name, loss);
    }
    if (loss != NULL || !network->up) {
        restore_network(host, network);
    }
    if (!network->up) {
        return false;
    }
    network__report(network, FAULT_SETUP, NULL);
    const bool filters = !firewall__is_damaged(network) || firewall__apply(network, NULL, &err) == STATUS_OK;
    network__report(network, FAULT_FIREWALL, filters ? NULL : err.text);
    if (network->dns_fd >= 0 || driver->needs_dnsmasq == NULL || !driver->needs_dnsmasq(network)) {
        network__report(network, FAULT_DNSMASQ, NULL);
    }
    dns_probe__run(network);
    return broken && filters;
}

static void verify_firewalls(struct networks *all)
{
    const uint64_t changes = nft__outside_changes();
    bool verified = true;
    if (changes == all->repair.outside_changes) {
        return;
    }
    for (const struct network *network = all->all; network != NULL; network = network->hh.next) {
        verified = firewall__verify(network, ERROR_IGNORED) == STATUS_OK && verified; /* The next check repeats it. */
    }
    if (verified) {
        all->repair.outside_changes = changes;
    }
}

static bool save_rules(struct networks *all)
{
    struct condition unsaved = {.kind = WARNING_NETWORK_RULES, .object = CONDITION_HOST, .part = "file"};
    struct error err = ERROR_INIT;
    if (rule_store_save(all->rules, &err) == STATUS_OK) {
        condition_clear(&unsaved);
        return true;
    }
    error_prefix(&err, "Changes of network ACLs and forwards are not stored, so a restart would undo them");
    unsaved.cause = err.text;
    condition_set(&unsaved);
    return false;
}

int64_t repair__run(struct host *host, bool *restored)
{
    struct networks *all = host->networks;
    struct network_repair *repair = &all->repair;
    struct error err = ERROR_INIT; /* It becomes a condition. */
    *restored = repair->nics_due = false;
    if (all->down) {
        return -1;
    }
    if (time_mono_ms() >= repair->due_ms) {
        const uint64_t changes = nft__outside_changes(); /* NICs have tables of their own, also without a network */
        repair->nics_due = repair->nics_pending || changes != repair->nic_changes;
        repair->nic_changes = changes;
        repair->unsaved = !save_rules(all);
        if (repair->nics_due || repair->nic_acls_failed) {
            nic_acls__refresh(host, true, &err);
        }
        isolation__repair(all, repair->nics_due);
        struct host_links *links = all->all != NULL ? read_changed_links(repair) : NULL;
        if (all->all != NULL) {
            verify_firewalls(all);
        }
        for (struct network *network = all->all; network != NULL; network = network->hh.next) {
            *restored = check_network(host, network, links) || (network->new_link && network->up) || *restored;
            network->new_link = network->new_link && !network->up;
        }
        host_links_free(links);
        repair->due_ms = time_mono_ms() + CHECK_MS;
    }
    if (atomic_exchange(&repair->nic_acls_due, false)) {
        nic_acls__refresh(host, false, &err);
        isolation__follow_networks(all);
        isolation__apply(all, &err);
    }
    failover__update(all);
    const int64_t left_ms = repair->due_ms - time_mono_ms();
    return left_ms > 0 ? left_ms : 0;
}

void repair__stop(struct networks *all)
{
    failover__stop();
    if (all->repair.link_events >= 0) {
        close(all->repair.link_events);
    }
}

void networks__watch_repairs(struct host *host, bool (*restored)(struct host *host))
{
    pthread_mutex_lock(&host->networks->lock);
    host->networks->restored = restored;
    pthread_mutex_unlock(&host->networks->lock);
}
