/* Follows packets through the rules of other firewalls; see foreign_firewall.h. A rule's conditions hold for all of the
 * packets, for none, or perhaps. Each chain yields the set of outcomes that are possible. */
#include "foreign_firewall.h"

#include <fnmatch.h>
#include <stdcountof.h>
#include <string.h>

enum match { MATCH_NO, MATCH_MAYBE, MATCH_YES }; /* ordered, so that the minimum is "and", and the maximum "or" */

enum { ACCEPTS = 1, DROPS = 2, RETURNS = 4, CONTINUES = 8 }; /* the last only for a rule */

enum { SUBJECT_WORDS_MAX = 3, PORT_MAX = 65535 };

struct search {
    struct foreign_firewall *firewall;
    const struct foreign_packet *packet;
    bool may_be_marked;
    struct arena *arena;
};

static enum match match_of(bool holds)
{
    return holds ? MATCH_YES : MATCH_NO;
}

static enum match match_both(enum match a, enum match b)
{
    return a < b ? a : b;
}

/* `list` has a space at both ends and between its words. */
static bool is_listed(const char *list, const char *word)
{
    const size_t length = strlen(word);
    for (const char *at = length > 0 ? strstr(list, word) : NULL; at != NULL; at = strstr(at + 1, word)) {
        if (at > list && at[-1] == ' ' && at[length] == ' ') {
            return true;
        }
    }
    return false;
}

/* ---- one value ---- */

static enum match match_interface(const char *name, const char *value)
{
    return match_of(fnmatch(value, name != NULL ? name : "", 0) == 0);
}

static enum match match_input(const struct search *search, const char *value)
{
    return match_interface(search->packet->input, value);
}

static enum match match_output(const struct search *search, const char *value)
{
    return match_interface(search->packet->output, value);
}

static enum match match_protocol(const struct search *search, const char *value)
{
    static const char *const numbers[][2] = {{"6", "tcp"}, {"17", "udp"}, {"50", "esp"}};
    for (size_t i = 0; i < countof(numbers); i++) {
        value = str_eq(value, numbers[i][0]) ? numbers[i][1] : value;
    }
    if (search->packet->protocol == NULL) {
        return is_listed(" tcp udp ", value) ? MATCH_MAYBE : MATCH_NO;
    }
    return match_of(str_eq(search->packet->protocol, value));
}

static enum match match_family(const struct search *search, const char *value)
{
    return match_of(str_eq(value, search->packet->ipv6 ? "ipv6" : "ipv4"));
}

static enum match match_port(const struct search *search, int port, const char *value)
{
    const size_t length = strcspn(value, "-");
    int64_t first = 0, last = 0;
    if (str_eq(search->packet->protocol, "esp")) {
        return MATCH_NO;
    }
    if (port == 0 || parse_i64(arena_strndup(search->arena, value, length), 0, PORT_MAX, &first) != 0 ||
        parse_i64(value[length] == '-' ? value + length + 1 : value, 0, PORT_MAX, &last) != 0) {
        return MATCH_MAYBE;
    }
    return match_of(port >= first && port <= last);
}

static enum match match_source_port(const struct search *search, const char *value)
{
    return match_port(search, search->packet->source_port, value);
}

static enum match match_destination_port(const struct search *search, const char *value)
{
    return match_port(search, search->packet->destination_port, value);
}

static enum match match_address(const struct subnet *known, const char *value)
{
    struct subnet wanted;
    if (known->family == 0 || (subnet_parse(value, &wanted) != 0 && address_parse(value, &wanted) != 0)) {
        return MATCH_MAYBE;
    }
    if (!subnet_overlaps(&wanted, known)) {
        return MATCH_NO;
    }
    return wanted.prefix <= known->prefix ? MATCH_YES : MATCH_MAYBE;
}

static enum match match_source(const struct search *search, const char *value)
{
    return match_address(&search->packet->source, value);
}

static enum match match_destination(const struct search *search, const char *value)
{
    return match_address(&search->packet->destination, value);
}

/* iptables lists DNAT and SNAT among the states. */
static enum match match_state(const struct search *search, const char *value)
{
    const struct foreign_packet *packet = search->packet;
    if (str_eq(value, "dnat")) {
        return match_of(packet->is_translated);
    }
    if (!is_listed(" new established related invalid untracked ", value)) {
        return MATCH_MAYBE;
    }
    return match_of(str_eq(value, packet->is_reply ? "established" : "new"));
}

static enum match match_status(const struct search *search, const char *value)
{
    return str_eq(value, "dnat") ? match_of(search->packet->is_translated) : MATCH_MAYBE;
}

/* The type of the destination address, or of the frame. */
static enum match match_type(const struct search *search, const char *value)
{
    const struct foreign_packet *packet = search->packet;
    if (is_listed(" broadcast multicast ", value)) {
        return packet->is_multicast ? MATCH_MAYBE : MATCH_NO;
    }
    if (packet->hook == FOREIGN_INPUT && is_listed(" local host ", value)) {
        return match_of(!packet->is_multicast);
    }
    return MATCH_MAYBE;
}

/* ---- conditions ---- */

static const struct subject {
    const char *words[SUBJECT_WORDS_MAX];
    enum match (*match)(const struct search *search, const char *value);
} subjects[] = {
    {{"iifname"}, match_input},
    {{"iif"}, match_input},
    {{"oifname"}, match_output},
    {{"oif"}, match_output},
    {{"meta", "l4proto"}, match_protocol},
    {{"ip", "protocol"}, match_protocol},
    {{"ip6", "nexthdr"}, match_protocol},
    {{"meta", "nfproto"}, match_family},
    {{"tcp", "sport"}, match_source_port},
    {{"udp", "sport"}, match_source_port},
    {{"th", "sport"}, match_source_port},
    {{"tcp", "dport"}, match_destination_port},
    {{"udp", "dport"}, match_destination_port},
    {{"th", "dport"}, match_destination_port},
    {{"ip", "saddr"}, match_source},
    {{"ip6", "saddr"}, match_source},
    {{"ip", "daddr"}, match_destination},
    {{"ip6", "daddr"}, match_destination},
    {{"ct", "state"}, match_state},
    {{"ct", "status"}, match_status},
    {{"fib", "daddr", "type"}, match_type},
    {{"meta", "pkttype"}, match_type},
};

/* Returns the subject with which the words begin, and moves *at past it; or NULL. */
static const struct subject *take_subject(const char *const **at)
{
    for (size_t i = 0; i < countof(subjects); i++) {
        const char *const *words = subjects[i].words;
        size_t count = 0;
        while (count < SUBJECT_WORDS_MAX && words[count] != NULL && str_eq(words[count], (*at)[count])) {
            count++;
        }
        if (count == SUBJECT_WORDS_MAX || words[count] == NULL) {
            *at += count;
            return &subjects[i];
        }
    }
    return NULL;
}

/* A condition on a header implies that the packet has this header. */
static enum match match_header(const struct search *search, const char *word)
{
    if (is_listed(" ip ip6 ", word)) {
        return match_of(str_eq(word, "ip6") == search->packet->ipv6);
    }
    return is_listed(" tcp udp esp ah icmp icmpv6 igmp sctp dccp udplite gre ", word) ? match_protocol(search, word)
                                                                                      : MATCH_YES;
}

/* Returns the next item of "{ a, b }", "a,b" or "a" without its quotes, or NULL. */
static char *take_item(char **rest)
{
    char *item = strsep(rest, ",");
    if (item == NULL) {
        return NULL;
    }
    item += strspn(item, "{ \"");
    for (size_t length = strlen(item); length > 0 && strchr("} \"", item[length - 1]) != NULL;) {
        item[--length] = '\0';
    }
    return item;
}

static enum match match_values(const struct search *search, const struct subject *subject, const char *values)
{
    enum match best = MATCH_NO;
    char *rest = arena_strdup(search->arena, values);
    for (const char *item; best != MATCH_YES && (item = take_item(&rest)) != NULL;) {
        const enum match one = *item == '@' ? MATCH_MAYBE : subject->match(search, item);
        best = one > best ? one : best;
    }
    return best;
}

/* Whether the words are "meta mark VALUE" or "meta mark & MASK == VALUE", with a value other than 0. */
static bool requires_mark(const char *const *at)
{
    if (!str_eq(at[0], "meta") || !str_eq(at[1], "mark")) {
        return false;
    }
    const char *value = str_eq(at[2], "&") && at[3] != NULL && str_eq(at[4], "==") ? at[5] : at[2];
    return value != NULL && str_prefix(value, "0x") && value[strspn(value, "0x")] != '\0';
}

static bool is_verdict(const char *word)
{
    return is_listed(" accept drop reject return continue jump goto queue vmap ", word);
}

static bool is_operator(const char *word)
{
    return word != NULL && (strchr(".&|^<>!=/", *word) != NULL || is_listed(" set map ", word));
}

/* Moves *at past a statement that lets every packet go on. Returns false if there is none. */
static bool skip_statement(const char *const **at)
{
    if (!is_listed(" counter log ", **at)) {
        return false;
    }
    ++*at;
    while (**at != NULL && (*at)[1] != NULL && is_listed(" name prefix level group snaplen flags ", **at)) {
        *at += 2;
    }
    return true;
}

/* Evaluates a rule up to its verdict, or up to a word that is not known, and leaves *at there. *map_subject is set if
 * the verdict is a map with a known key. */
static enum match match_conditions(const struct search *search, const char *const **at,
                                   const struct subject **map_subject)
{
    enum match match = MATCH_YES;
    while (match != MATCH_NO && **at != NULL && !is_verdict(**at)) {
        if (skip_statement(at)) {
            continue;
        }
        if (requires_mark(*at) && !search->may_be_marked) {
            return MATCH_NO;
        }
        match = match_both(match, match_header(search, **at));
        const struct subject *subject = take_subject(at);
        if (subject != NULL && str_eq(**at, "vmap")) {
            *map_subject = subject;
            return match;
        }
        const bool negated = str_eq(**at, "!=");
        const char *const *values = *at + negated;
        if (subject == NULL || values[0] == NULL || is_operator(values[0]) || is_operator(values[1])) {
            return match_both(match, MATCH_MAYBE);
        }
        const enum match value = match_values(search, subject, values[0]);
        match = match_both(match, negated ? MATCH_YES - value : value);
        *at = values + 1;
    }
    return match;
}

/* ---- verdicts ---- */

static unsigned follow_chain(const struct search *search, struct foreign_chain *chain);

static unsigned follow_verdict(const struct search *search, const struct foreign_chain *chain, const char *verdict,
                               const char *target)
{
    if (is_listed(" jump goto ", verdict)) {
        const unsigned outcomes = follow_chain(search, foreign_firewall_find_chain(search->firewall, chain, target));
        return str_eq(verdict, "jump") && (outcomes & RETURNS) != 0 ? (outcomes & ~RETURNS) | CONTINUES : outcomes;
    }
    if (is_listed(" drop reject ", verdict)) {
        return DROPS;
    }
    if (str_eq(verdict, "return")) {
        return RETURNS;
    }
    return str_eq(verdict, "continue") ? CONTINUES : ACCEPTS;
}

/* `map` is "{ KEY : VERDICT, … }", or the name of a map whose elements are not known. */
static unsigned follow_map(const struct search *search, const struct foreign_chain *chain,
                           const struct subject *subject, const char *map)
{
    unsigned outcomes = 0;
    char *rest = arena_strdup(search->arena, map != NULL ? map : "");
    for (char *key; (key = take_item(&rest)) != NULL;) {
        char *target = strstr(key, " : ");
        if (target == NULL) {
            return ACCEPTS | CONTINUES;
        }
        *target = '\0';
        target += strlen(" : ");
        const char *verdict = strsep(&target, " ");
        const enum match match =
            subject != NULL && strchr(key, ' ') == NULL ? match_values(search, subject, key) : MATCH_MAYBE;
        outcomes |= match != MATCH_NO ? follow_verdict(search, chain, verdict, target) : 0;
        if (match == MATCH_YES) {
            return outcomes;
        }
    }
    return outcomes | CONTINUES;
}

static unsigned follow_rule(const struct search *search, const struct foreign_chain *chain,
                            const struct foreign_rule *rule)
{
    const char *const *at = rule->words;
    const struct subject *map_subject = NULL;
    const enum match match = match_conditions(search, &at, &map_subject);
    while (*at != NULL && !is_verdict(*at) && strstr(*at, "NFQUEUE") == NULL) {
        at++;
    }
    if (match == MATCH_NO || *at == NULL) {
        /* The rules of an anonymous chain follow as if they were this chain's, but without their condition. */
        return str_eq(rule->words[rule->count - 1], "{") ? ACCEPTS : CONTINUES;
    }
    const unsigned outcomes = str_eq(*at, "vmap") ? follow_map(search, chain, map_subject, at[1])
                                                  : follow_verdict(search, chain, at[0], at[1]);
    return match == MATCH_YES ? outcomes : outcomes | CONTINUES;
}

/* Each chain is followed once, and the kernel limits the depth of jumps to 16. */
static unsigned follow_chain(const struct search *search, struct foreign_chain *chain)
{
    if (chain == NULL || chain->outcomes != 0) {
        return chain != NULL ? chain->outcomes : ACCEPTS;
    }
    unsigned outcomes = CONTINUES;
    chain->outcomes = ACCEPTS;
    for (size_t i = 0; i < chain->rule_count && (outcomes & (CONTINUES | ACCEPTS)) == CONTINUES; i++) {
        outcomes = (outcomes & ~CONTINUES) | follow_rule(search, chain, &chain->rules[i]);
    }
    chain->outcomes = (outcomes & CONTINUES) != 0 ? (outcomes & ~CONTINUES) | RETURNS : outcomes;
    return chain->outcomes;
}

/* ---- the search ---- */

static bool sets_mark(const struct foreign_rule *rule)
{
    for (const char *const *at = rule->words; *at != NULL; at++) {
        if ((str_eq(at[0], "mark") && str_eq(at[1], "set")) || strstr(*at, "MARK") != NULL) {
            return true;
        }
    }
    return false;
}

/* A rule in another hook sees other interfaces and addresses, so only the input interface is compared. */
static bool may_mark(const struct search *search, const struct foreign_rule *rule)
{
    const char *const *words = rule->words;
    return sets_mark(rule) && !(str_eq(words[0], "iifname") && words[1] != NULL && *words[1] == '"' &&
                                match_values(search, &subjects[0], words[1]) == MATCH_NO);
}

bool foreign_chain_drops(struct foreign_firewall *firewall, struct foreign_chain *chain,
                         const struct foreign_packet *packet, struct arena *arena)
{
    struct search search = {.firewall = firewall, .packet = packet, .arena = arena};
    if (chain->hook != packet->hook ||
        !(str_prefix(chain->table, "inet ") || str_prefix(chain->table, packet->ipv6 ? "ip6 " : "ip "))) {
        return false;
    }
    for (size_t i = 0; i < firewall->count; i++) {
        struct foreign_chain *one = &firewall->chains[i];
        one->outcomes = 0;
        /* Of iptables-legacy, the tables that set marks are not read. */
        search.may_be_marked = search.may_be_marked || strstr(one->table, FOREIGN_LEGACY_TABLE) != NULL;
        for (size_t k = 0; k < one->rule_count && !search.may_be_marked; k++) {
            search.may_be_marked = may_mark(&search, &one->rules[k]);
        }
    }
    const unsigned outcomes = follow_chain(&search, chain);
    return (outcomes & ACCEPTS) == 0 && ((outcomes & RETURNS) == 0 || chain->drops_by_policy);
}
