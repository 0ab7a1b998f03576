/* Reads the rules of other firewalls; see foreign_firewall.h. It reads nft's text, because the JSON form does not show
 * the matches that iptables adds. */
#include "foreign_firewall.h"

#include "server/agent/system/tools.h"

#include <ctype.h>
#include <stdcountof.h>
#include <string.h>

enum { LIST_MS = 10000, TABLE_NAMES_BYTES_MAX = 4096 };

/* Returns the next word, quoted text or list in braces, or "" at the end. */
static char *next_word(char **rest)
{
    char *word = *rest + strspn(*rest, " \t"), *end = word;
    int depth = 0;
    for (bool quoted = false; *end != '\0' && (quoted || depth > 0 || *end != ' '); end++) {
        quoted = *end == '"' ? !quoted : quoted;
        depth += quoted ? 0 : (*end == '{') - (*end == '}');
        end += *end == '\\' && end[1] != '\0';
    }
    *rest = *end != '\0' ? end + 1 : end;
    *end = '\0';
    return word;
}

static void add_line(struct foreign_chain *chain, const char *line, struct arena *arena)
{
    if (str_prefix(line, "type ")) {
        chain->hook = strstr(line, " hook forward ") != NULL ? FOREIGN_FORWARD
                      : strstr(line, " hook input ") != NULL ? FOREIGN_INPUT
                                                             : FOREIGN_NO_HOOK;
        chain->drops_by_policy = strstr(line, "policy drop") != NULL;
        return;
    }
    struct foreign_rule rule = {0};
    char *rest = arena_strdup(arena, line);
    for (const char *word; *(word = next_word(&rest)) != '\0' && !str_eq(word, "comment");) {
        rule.words = arena_grow(arena, (void *)rule.words, rule.count, sizeof *rule.words);
        rule.words[rule.count++] = word;
    }
    if (rule.count > 0) {
        rule.words = arena_grow(arena, (void *)rule.words, rule.count, sizeof *rule.words);
        rule.words[rule.count] = NULL;
        chain->rules = arena_grow(arena, chain->rules, chain->rule_count, sizeof rule);
        chain->rules[chain->rule_count++] = rule;
    }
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

struct foreign_chain *foreign_firewall_find_chain(const struct foreign_firewall *firewall,
                                                  const struct foreign_chain *sibling, const char *name)
{
    for (size_t i = 0; i < firewall->count; i++) {
        if (firewall->chains[i].table == sibling->table && str_eq(firewall->chains[i].name, name)) {
            return &firewall->chains[i];
        }
    }
    return NULL;
}

/* ---- iptables-legacy, whose rules nft does not show; they are rewritten in its words ---- */

static char *to_lower(char *text)
{
    for (char *c = text; *c != '\0'; c++) {
        *c = (char)tolower((unsigned char)*c);
    }
    return text;
}

static char *replace_all(char *text, char from, char to)
{
    for (char *at = text; (at = strchr(at, from)) != NULL;) {
        *at = to;
    }
    return text;
}

/* Returns false if the option is no condition that foreign_rules.c knows. */
static bool translate_condition(struct buf *out, const char *option, bool negated, char **rest, bool ipv6)
{
    static const char *const subjects[][2] = {
        {"-i", "iifname"},        {"-o", "oifname"},       {"-s", "saddr"},           {"-d", "daddr"},
        {"-p", "meta l4proto"},   {"--sport", "th sport"}, {"--sports", "th sport"},  {"--dport", "th dport"},
        {"--dports", "th dport"}, {"--state", "ct state"}, {"--ctstate", "ct state"}, {"--dst-type", "fib daddr type"}};
    for (size_t i = 0; i < countof(subjects); i++) {
        if (!str_eq(option, subjects[i][0])) {
            continue;
        }
        const char *subject = subjects[i][1], *operator= negated ? "!= " : "";
        char *value = next_word(rest);
        if (strstr(subject, "ifname") != NULL) {
            buf_printf(out, " %s %s\"%s\"", subject, operator, replace_all(value, '+', '*'));
        } else if (str_eq(subject + 1, "addr")) {
            buf_printf(out, " %s %s %s%s", ipv6 ? "ip6" : "ip", subject, operator, value);
        } else {
            buf_printf(out, " %s %s%s", subject, operator, to_lower(replace_all(value, ':', '-')));
        }
        return true;
    }
    return false;
}

static void add_legacy_rule(const struct foreign_firewall *firewall, const struct foreign_chain *sibling, char *rest,
                            struct arena *arena)
{
    struct foreign_chain *chain = foreign_firewall_find_chain(firewall, sibling, next_word(&rest));
    struct buf rule = {0};
    bool is_understood = true;
    for (const char *option; *(option = next_word(&rest)) != '\0';) {
        const bool negated = str_eq(option, "!");
        option = negated ? next_word(&rest) : option;
        if (str_eq(option, "-j") || str_eq(option, "-g")) {
            char *target = next_word(&rest);
            buf_puts(&rule, is_understood ? "" : " match");
            if (foreign_firewall_find_chain(firewall, sibling, target) != NULL) {
                buf_printf(&rule, " %s %s", option[1] == 'g' ? "goto" : "jump", target);
            } else {
                buf_printf(&rule, " %s", str_eq(target, "NFQUEUE") ? "queue" : to_lower(target));
            }
            break; /* the target's options follow */
        }
        if (str_eq(option, "-m")) { /* the other modules restrict the rule even without options */
            const char *module = arena_printf(arena, " %s ", next_word(&rest));
            is_understood = is_understood && strstr(" comment tcp udp multiport conntrack state addrtype ", module);
        } else if (str_eq(option, "--comment")) {
            next_word(&rest);
        } else if (!translate_condition(&rule, option, negated, &rest, str_prefix(sibling->table, "ip6 "))) {
            is_understood = false;
        }
    }
    if (chain != NULL && rule.len > 0) {
        add_line(chain, rule.data, arena);
    }
    buf_free(&rule);
}

void foreign_firewall_parse_legacy(struct foreign_firewall *firewall, const char *listing, bool ipv6,
                                   struct arena *arena)
{
    const struct foreign_chain any = {.table = ipv6 ? "ip6 " FOREIGN_LEGACY_TABLE : "ip " FOREIGN_LEGACY_TABLE};
    for (char *rest = arena_strdup(arena, listing), *line; (line = strsep(&rest, "\n")) != NULL;) {
        if (*line == ':') {
            struct foreign_chain chain = {.table = any.table, .name = next_word(&line) + 1};
            chain.hook = str_eq(chain.name, "FORWARD") ? FOREIGN_FORWARD
                         : str_eq(chain.name, "INPUT") ? FOREIGN_INPUT
                                                       : FOREIGN_NO_HOOK;
            chain.drops_by_policy = str_eq(next_word(&line), "DROP");
            firewall->chains = arena_grow(arena, firewall->chains, firewall->count, sizeof chain);
            firewall->chains[firewall->count++] = chain;
        } else if (str_prefix(line, "-A ")) {
            add_legacy_rule(firewall, &any, line + strlen("-A "), arena);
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
