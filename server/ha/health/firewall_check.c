/* Reports the traffic of this member that another firewall of its host drops. */
#include "firewall_check.h"

#include "server/agent/ceph/config.h"
#include "server/agent/devices/bridged_nics.h"
#include "server/agent/network/firewall/firewall_checks.h"
#include "server/agent/system/conditions.h"
#include "server/agent/system/tools.h"
#include "server/model/advice.h"
#include "server/model/syntax.h"
#include "server/services/ceph/ceph.h"

#include <stdlib.h>
#include <string.h>

struct check {
    struct findings findings;
    struct firewall_survey survey;
    struct firewall_needs *networks;
    size_t network_count;
};

static void examine(struct check *check, const struct firewall_needs *needs, struct condition condition)
{
    struct firewall_advice advice;
    if (firewall_advise(&check->survey, needs, &advice, check->findings.arena)) {
        condition.kind = WARNING_FIREWALL;
        condition.cause = advice.cause;
        condition.advice = advise(check->findings.arena, "%s", advice.fix);
        findings_add(&check->findings, condition);
    }
}

/* The host of "HOST:PORT", "[HOST]:PORT" or "[HOST]". */
static const char *host_of(const char *address, struct arena *arena)
{
    const bool has_brackets = *address == '[';
    return arena_strndup(arena, address + has_brackets, strcspn(address + has_brackets, has_brackets ? "]" : ":"));
}

/* `member_port` stays 0 if this member is alone. */
static struct firewall_needs read_member_needs(struct arena *arena)
{
    const struct view *view = view_get();
    const uint64_t own_id = daemon_id(the_daemon);
    const char **peers = arena_alloc(arena, (view->message->n_members + 1) * sizeof *peers);
    struct firewall_needs needs = {.peers = peers};
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        const char *port = strrchr(member->address, ':');
        if (member->id != own_id) {
            peers[needs.peer_count++] = host_of(member->address, arena);
        } else if (port != NULL && view->message->n_members > 1) {
            needs.address = host_of(member->address, arena);
            needs.member_port = (int)strtol(port + 1, NULL, 10);
        }
    }
    view_unref(view);
    return needs;
}

/* Ceph may have a network of its own, in which the addresses of the other members are not known. */
static void examine_ceph(struct check *check)
{
    struct arena *arena = check->findings.arena;
    if (ceph_is_managed() && ceph_config_has_daemons()) {
        const char *address = ceph_config_get("public_addr", arena);
        examine(
            check,
            &(struct firewall_needs){.address = ip_valid(address) ? address : host_of(address, arena), .ceph = true},
            (struct condition){.part = "ceph"});
    }
}

static bool is_managed(const struct check *check, const char *bridge)
{
    for (size_t i = 0; i < check->network_count; i++) {
        if (str_eq(check->networks[i].bridge, bridge)) {
            return true;
        }
    }
    return false;
}

/* With br_netfilter, the host's firewall also stands between the LAN and the instances on the host's own bridges. */
static void examine_host_bridges(struct check *check)
{
    const char **bridges = NULL;
    const size_t count = bridged_nics_list_bridges(the_daemon->host, check->findings.arena, &bridges);
    for (size_t i = 0; i < count; i++) {
        const struct firewall_needs needs = {
            .bridge = bridges[i], .families = {{.neighbors = true}, {.neighbors = bridged_frames_are_filtered(true)}}};
        if (!is_managed(check, bridges[i]) && plain_interface_name_valid(bridges[i])) {
            examine(check, &needs,
                    (struct condition){.part = arena_printf(check->findings.arena, "bridge %s", bridges[i])});
        }
    }
}

static int run_check(struct check *check, struct error *err)
{
    struct arena *arena = check->findings.arena;
    if (!host__has_tool("nft")) { /* which has a condition of its own */
        return STATUS_OK;
    }
    if (firewall_survey_read(&check->survey, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (check->survey.rules.count == 0) {
        return STATUS_OK;
    }
    if (networks_list_firewall_needs(the_daemon->host, &check->networks, &check->network_count, arena, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < check->network_count; i++) {
        examine(check, &check->networks[i],
                (struct condition){.object = CONDITION_NETWORK, .name = check->networks[i].bridge});
    }
    const struct firewall_needs member = read_member_needs(arena);
    if (member.member_port != 0) {
        examine(check, &member, (struct condition){.part = "members"});
        examine_ceph(check);
    }
    if (bridged_frames_are_filtered(false)) {
        examine_host_bridges(check);
    }
    return STATUS_OK;
}

void check_firewalls(struct arena *arena)
{
    struct check check = {.findings = {.arena = arena}};
    struct error err = ERROR_INIT;
    bridged_nics_follow_netfilter(the_daemon->host);
    if (run_check(&check, &err) != STATUS_OK) {
        log_info("health.firewall", "error=\"%s\"", err.text); /* the earlier findings stay */
        return;
    }
    conditions_replace(WARNING_FIREWALL, false, check.findings.list, check.findings.count);
}
