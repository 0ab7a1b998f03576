/* See foreign_firewall.h. It reads nft's text, because the JSON form does not show the matches that iptables adds. */
#include "foreign_firewall.h"

#include "server/agent/system/tools.h"

#include <ctype.h>
#include <fnmatch.h>
#include <string.h>

enum { LIST_MS = 3000, TABLE_NAMES_BYTES_MAX = 4096 };

enum outcome { OUTCOME_UNKNOWN, OUTCOME_RETURNS, OUTCOME_MAY_ACCEPT, OUTCOME_DROPS };

struct foreign_chain {
    const char *table, *name; /* the table with its family; the chains of a table share the pointer */
    bool forwards, drops_by_policy;
    const char **rules; /* with a space at both ends, and without comments */
    size_t rule_count;
    enum outcome outcome; /* in the current search */
};

static void add_line(struct foreign_chain *chain, char *line, struct arena *arena)
{
    char *comment = strstr(line, " comment \"");
    if (comment != NULL && line[strlen(line) - 1] == '"') {
        *comment = '\0';
    }
    if (str_prefix(line, "type ")) {
        chain->forwards = strstr(line, " hook forward ") != NULL;
        chain->drops_by_policy = strstr(line, "policy drop") != NULL;
        return;
    }
    chain->rules = arena_grow(arena, (void *)chain->rules, chain->rule_count, sizeof *chain->rules);
    chain->rules[chain->rule_count++] = arena_printf(arena, " %s ", line);
}

/* The NAME of a line "KEYWORD NAME {". */
static const char *block_name(const char *line, struct arena *arena)
{
    const char *name = strchr(line, ' ') + 1, *end = strstr(name, " {");
    return arena_strndup(arena, name, end != NULL ? (size_t)(end - name) : strlen(name));
}

void foreign_firewall_parse(struct foreign_firewall *firewall, const char *listing, struct arena *arena)
{
    const char *table = NULL;
    struct foreign_chain *chain = NULL;
    for (char *rest = arena_strdup(arena, listing), *line; (line = strsep(&rest, "\n")) != NULL;) {
        if (str_prefix(line, "table ")) {
            table = block_name(line, arena);
        } else if (str_prefix(line, "\tflags ") && strstr(line, "dormant") != NULL) {
            table = NULL;
        } else if (table != NULL && str_prefix(line, "\tchain ")) {
            firewall->chains = arena_grow(arena, firewall->chains, firewall->count, sizeof *chain);
            chain = &firewall->chains[firewall->count++];
            *chain = (struct foreign_chain){.table = table, .name = block_name(line, arena)};
        } else if (chain != NULL && str_prefix(line, "\t\t")) {
            add_line(chain, line + 2, arena);
        } else {
            chain = NULL;
        }
    }
}

static struct foreign_chain *find_chain(const struct foreign_firewall *firewall, const char *table, const char *name)
{
    for (size_t i = 0; i < firewall->count; i++) {
        if (firewall->chains[i].table == table && str_eq(firewall->chains[i].name, name)) {
            return &firewall->chains[i];
        }
    }
    return NULL;
}

/* ---- iptables-legacy, whose rules nft does not show; they are rewritten in its words ---- */

/* Returns the next word or quoted text, or "" at the end. */
static char *next_word(char **rest)
{
    char *word = *rest + strspn(*rest, " "), *end = word;
    for (bool quoted = false; *end != '\0' && (quoted || *end != ' '); end++) {
        quoted = *end == '"' ? !quoted : quoted;
        end += *end == '\\' && end[1] != '\0';
    }
    *rest = *end != '\0' ? end + 1 : end;
    *end = '\0';
    return word;
}

static char *to_lower(char *text)
{
    for (char *c = text; *c != '\0'; c++) {
        *c = (char)tolower((unsigned char)*c);
    }
    return text;
}

static void translate_option(struct buf *out, const char *option, char **rest, bool is_chain_next)
{
    if (str_eq(option, "-i") || str_eq(option, "-o")) {
        char *name = next_word(rest), *wildcard = strchr(name, '+');
        if (wildcard != NULL) {
            *wildcard = '*';
        }
        buf_printf(out, " %cifname \"%s\"", option[1], name);
    } else if (str_eq(option, "--ctstate") || str_eq(option, "--state")) {
        const char *states = to_lower(next_word(rest));
        buf_printf(out, " ct state %s", strstr(states, "dnat") != NULL ? "new" : states);
    } else if (str_eq(option, "-p")) {
        buf_printf(out, " meta l4proto %s", next_word(rest));
    } else if (str_eq(option, "-g") || (str_eq(option, "-j") && is_chain_next)) {
        buf_printf(out, " %s %s", option[1] == 'g' ? "goto" : "jump", next_word(rest));
    } else if (str_eq(option, "-j")) {
        const char *target = to_lower(next_word(rest));
        buf_printf(out, " %s", str_eq(target, "nfqueue") ? "queue" : target);
    } else if (str_eq(option, "-m") || str_eq(option, "--comment")) {
        const char *module = next_word(rest); /* most restrict the rule even without options */
        buf_puts(out, option[1] == '-' || str_eq(module, "comment") ? "" : " match");
    } else {
        buf_puts(out, " match");
        if (str_eq(option, "!")) { /* a negated match is neither certain nor impossible */
            next_word(rest);
        }
    }
}

static void add_legacy_rule(const struct foreign_firewall *firewall, const char *table, char *rest, struct arena *arena)
{
    struct foreign_chain *chain = find_chain(firewall, table, next_word(&rest));
    struct buf rule = {0};
    for (const char *option; *(option = next_word(&rest)) != '\0';) {
        const char *next = arena_strndup(arena, rest, strcspn(rest, " "));
        translate_option(&rule, option, &rest, find_chain(firewall, table, next) != NULL);
    }
    if (chain != NULL && rule.len > 0) {
        add_line(chain, rule.data + 1, arena);
    }
    buf_free(&rule);
}

void foreign_firewall_parse_legacy(struct foreign_firewall *firewall, const char *listing, bool ipv6,
                                   struct arena *arena)
{
    const char *table = ipv6 ? "ip6 legacy-filter" : "ip legacy-filter";
    for (char *rest = arena_strdup(arena, listing), *line; (line = strsep(&rest, "\n")) != NULL;) {
        if (*line == ':') {
            const char *name = next_word(&line) + 1;
            firewall->chains = arena_grow(arena, firewall->chains, firewall->count, sizeof *firewall->chains);
            firewall->chains[firewall->count++] =
                (struct foreign_chain){.table = table,
                                       .name = name,
                                       .forwards = str_eq(name, "FORWARD"),
                                       .drops_by_policy = str_eq(next_word(&line), "DROP")};
        } else if (str_prefix(line, "-A ")) {
            add_legacy_rule(firewall, table, line + strlen("-A "), arena);
        }
    }
}

/* Asking for a table that does not exist would create it. */
static int read_legacy(struct foreign_firewall *firewall, bool ipv6, struct arena *arena, struct error *err)
{
    const char *const command[] = {ipv6 ? "ip6tables-legacy-save" : "iptables-legacy-save", "-t", "filter", NULL};
    struct buf names = {0}, listing = {0};
    const bool exists = file_read(ipv6 ? "/proc/net/ip6_tables_names" : "/proc/net/ip_tables_names",
                                  TABLE_NAMES_BYTES_MAX, &names, ERROR_IGNORED) == STATUS_OK &&
                        names.len > 0 && strstr(names.data, "filter\n") != NULL && host__has_tool(command[0]);
    const int status = exists ? tool__run_for(command, NULL, &listing, LIST_MS, err) : STATUS_OK;
    if (status == STATUS_OK && listing.len > 0) {
        foreign_firewall_parse_legacy(firewall, listing.data, ipv6, arena);
    }
    buf_free(&names);
    buf_free(&listing);
    return status;
}

int foreign_firewall_read(struct foreign_firewall *firewall, struct arena *arena, struct error *err)
{
    struct buf tables = {0};
    if (read_legacy(firewall, false, arena, err) != STATUS_OK || read_legacy(firewall, true, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = tool__run_for((const char *const[]){"nft", "list", "tables", NULL}, NULL, &tables, LIST_MS, err);
    for (char *rest = tables.data, *line; status == STATUS_OK && (line = strsep(&rest, "\n")) != NULL;) {
        struct buf listing = {0};
        if ((!str_prefix(line, "table ip") && !str_prefix(line, "table inet ")) || strstr(line, " covey_") != NULL) {
            continue;
        }
        status = tool__run_for((const char *const[]){"nft", "--stateless", "--terse", "list", line, NULL}, NULL,
                               &listing, LIST_MS, err);
        if (status == STATUS_OK && listing.len > 0) {
            foreign_firewall_parse(firewall, listing.data, arena);
        }
        buf_free(&listing);
    }
    buf_free(&tables);
    return status;
}

/* ---- the way of a connection's first packet ---- */

struct search {
    struct foreign_firewall *firewall;
    const char *bridge;
    struct arena *arena;
};

/* The word or quoted name that follows `key`, or NULL. */
static const char *word_after(const char *rule, const char *key, struct arena *arena)
{
    const char *at = strstr(rule, key);
    return at != NULL ? arena_strndup(arena, at + strlen(key), strcspn(at + strlen(key), " \"")) : NULL;
}

static bool cannot_match(const struct search *search, const char *rule)
{
    const char *output = word_after(rule, " oifname \"", search->arena);
    const char *input = word_after(rule, " iifname \"", search->arena);
    const char *states = word_after(rule, " ct state ", search->arena);
    const char *protocol = word_after(rule, " meta l4proto ", search->arena);
    return (output != NULL && fnmatch(output, search->bridge, 0) != 0) ||
           (input != NULL && (str_eq(input, search->bridge) || str_eq(input, "docker0") || str_eq(input, "lo"))) ||
           (states != NULL && strstr(states, "established") != NULL && strstr(states, "new") == NULL) ||
           (protocol != NULL && strstr(protocol, "icmp") != NULL) || strstr(rule, " icmp type ") != NULL ||
           strstr(rule, " icmpv6 type ") != NULL;
}

/* Skips the beginning of a rule that is true for every such packet. */
static const char *skip_certain(const struct search *search, const char *rule)
{
    const char *const certain[] = {arena_printf(search->arena, " oifname \"%s\" ", search->bridge), " counter "};
    for (size_t i = 0; i < sizeof certain / sizeof *certain; i++) {
        rule += str_prefix(rule, certain[i]) ? strlen(certain[i]) - 1 : 0;
    }
    return rule;
}

static bool may_accept(const char *rule)
{
    static const char *const words[] = {" accept", " vmap ", " queue", " goto ", "NFQUEUE"};
    for (size_t i = 0; i < sizeof words / sizeof *words; i++) {
        if (strstr(rule, words[i]) != NULL) {
            return true;
        }
    }
    return false;
}

/* Each chain is followed once, and the kernel limits the depth of jumps to 16. */
static enum outcome follow_chain(const struct search *search, struct foreign_chain *chain)
{
    if (chain == NULL || chain->outcome != OUTCOME_UNKNOWN) {
        return chain != NULL ? chain->outcome : OUTCOME_MAY_ACCEPT;
    }
    bool may_return = false, drops = false;
    chain->outcome = OUTCOME_MAY_ACCEPT;
    for (size_t i = 0; i < chain->rule_count && !drops; i++) {
        const char *rule = skip_certain(search, chain->rules[i]), *target = word_after(rule, " jump ", search->arena);
        if (cannot_match(search, rule) && !str_eq(target, "{")) {
            continue;
        }
        const enum outcome jump =
            target != NULL ? follow_chain(search, find_chain(search->firewall, chain->table, target)) : OUTCOME_RETURNS;
        if (jump == OUTCOME_MAY_ACCEPT || may_accept(rule)) {
            return OUTCOME_MAY_ACCEPT;
        }
        may_return = may_return || strstr(rule, " return ") != NULL;
        drops = str_prefix(rule, " drop ") || str_prefix(rule, " reject ") ||
                (jump == OUTCOME_DROPS && str_prefix(rule, " jump "));
    }
    chain->outcome = drops && !may_return ? OUTCOME_DROPS : OUTCOME_RETURNS;
    return chain->outcome;
}

const char *foreign_firewall_find_drop(struct foreign_firewall *firewall, const char *bridge, bool ipv6,
                                       struct arena *arena)
{
    const struct search search = {firewall, bridge, arena};
    for (size_t i = 0; i < firewall->count; i++) {
        firewall->chains[i].outcome = OUTCOME_UNKNOWN;
    }
    for (size_t i = 0; i < firewall->count; i++) {
        struct foreign_chain *chain = &firewall->chains[i];
        if (!chain->forwards ||
            !(str_prefix(chain->table, "inet ") || str_prefix(chain->table, ipv6 ? "ip6 " : "ip "))) {
            continue;
        }
        const enum outcome outcome = follow_chain(&search, chain);
        if (outcome == OUTCOME_DROPS || (outcome == OUTCOME_RETURNS && chain->drops_by_policy)) {
            return arena_printf(arena, "%s %s", chain->table, chain->name);
        }
    }
    return NULL;
}
