/* Anti-affinity (placement.spread) and affinity (placement.together) between instances. Pure; thread: any. */
#include "placement.h"

#include "server/core/base/daemon.h"
#include <string.h>

static bool config_is_true(const struct settings *config, const char *key)
{
    const char *text = settings_get(config, key);
    bool value = false;
    return text != NULL && parse_bool(text, &value) == 0 && value;
}

void placement_rules_read(const struct settings *expanded, struct placement_rules *out)
{
    const char *spread = settings_get(expanded, "placement.spread");
    const char *among = settings_get(expanded, "placement.spread.among");
    const char *group = settings_get(expanded, "placement.group");
    if (group != NULL) {
        spread = spread != NULL ? spread : "member";
        among = among != NULL ? among : group;
    }
    *out = (struct placement_rules){
        .among = among != NULL ? among : "",
        .spread_strict = config_is_true(expanded, "placement.spread.strict"),
        .together = settings_get(expanded, "placement.together"),
        .together_strict = config_is_true(expanded, "placement.together.strict"),
    };
    if (spread != NULL) {
        out->spread = strcmp(spread, "failure-domain") == 0 ? DISTANCE_DOMAIN : DISTANCE_MEMBER;
    }
}

bool placement_rules_any(const struct placement_rules *rules)
{
    return rules->spread != DISTANCE_NONE || rules->together != NULL;
}

struct placement_member *placement_find_member(struct placement_member *members, size_t count, uint64_t id)
{
    size_t low = 0;
    while (low < count) { /* the members are sorted by ID */
        size_t middle = low + (count - low) / 2;
        if (members[middle].id == id) {
            return &members[middle];
        }
        if (members[middle].id < id) {
            low = middle + 1;
        } else {
            count = middle;
        }
    }
    return NULL;
}

/* The larger of the two distances applies, and it is strict if either instance's rule is. */
static void apply_spread(struct placement_member *members, size_t count, struct placement_member *there,
                         const struct placement_rules *rules, const struct placement_peer *peer)
{
    bool strict = rules->spread_strict || peer->rules.spread_strict;
    there->neighbours++;
    if (strict && !there->spread_forbids) {
        there->spread_forbids = true;
        there->peer = peer->name;
    }
    if (rules->spread != DISTANCE_DOMAIN && peer->rules.spread != DISTANCE_DOMAIN) {
        return;
    }
    for (size_t i = 0; i < count; i++) {
        if (members[i].domain != there->domain) {
            continue;
        }
        members[i].crowd++;
        if (strict && !members[i].spread_forbids) {
            members[i].spread_forbids = true;
            members[i].peer = peer->name;
        }
    }
}

void placement_relate(struct placement_member *members, size_t count, const struct placement_rules *rules,
                      const struct placement_peer *peers, size_t peer_count)
{
    const char *companion = NULL;
    bool strict = rules->together_strict;
    for (size_t i = 0; i < peer_count; i++) {
        const struct placement_peer *peer = &peers[i];
        struct placement_member *there = placement_find_member(members, count, peer->member);
        if (there == NULL) {
            continue;
        }
        if (rules->spread != DISTANCE_NONE && peer->rules.spread != DISTANCE_NONE &&
            strcmp(rules->among, peer->rules.among) == 0) {
            apply_spread(members, count, there, rules, peer);
        }
        /* An instance on an evacuated member is leaving it or stopped there, so it attracts no others. */
        if (rules->together != NULL && str_eq(rules->together, peer->rules.together) &&
            there->state != MEMBER_EVACUATED) {
            there->companions++;
            strict = strict || peer->rules.together_strict;
            companion = companion != NULL ? companion : peer->name;
        }
    }
    for (size_t i = 0; strict && companion != NULL && i < count; i++) {
        if (members[i].companions == 0) {
            members[i].together_forbids = true;
            members[i].peer = companion;
        }
    }
}
