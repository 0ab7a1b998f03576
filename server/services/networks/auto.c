/* Subnets for addresses "auto": random ones that nobody uses, as far as the online members and the database tell. Blocks on agents. */
#include "free_subnets.h"
#include "networks.h"
#include "server/cluster/members.h"

#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

struct taken {
    struct arena *arena;
    const char *project;
    struct subnet *items;
    size_t count, capacity;
};

static void add(struct taken *taken, const char *text)
{
    struct subnet subnet;
    if (subnet_parse(text, &subnet) != 0) {
        return;
    }
    if (taken->count == taken->capacity) {
        taken->capacity = taken->capacity > 0 ? taken->capacity * 2 : 64;
        struct subnet *grown = arena_alloc(taken->arena, taken->capacity * sizeof *grown);
        if (taken->count > 0) {
            memcpy(grown, taken->items, taken->count * sizeof *grown);
        }
        taken->items = grown;
    }
    taken->items[taken->count++] = subnet;
}

static int read_addresses(struct sql *sql, void *ud, struct error *err)
{
    int64_t owner = 0;
    if (network_owner(sql, ((const struct taken *)ud)->project, &owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s = sql_query(sql,
        "SELECT value FROM networks JOIN networks_config ON network_id = networks.id WHERE project_id IN (?1, ?2)"
        " AND key IN ('ipv4.address', 'ipv6.address', 'ipv4.gateway', 'ipv6.gateway')", "ii", owner, (int64_t)HOST_NETWORKS_PROJECT_ID);
    while (sql_next(s)) {
        add(ud, sql_text(s, 0));
    }
    return sql_done(s, err);
}

static void ask_members(struct taken *taken)
{
    Covey__Internal__V1__ListHostNetworksRequest request = COVEY__INTERNAL__V1__LIST_HOST_NETWORKS_REQUEST__INIT;
    const struct view *view = view_get();
    const size_t count = view->message->n_members;
    struct agent_question *questions = arena_alloc(taken->arena, (count + 1) * sizeof *questions);
    request.subnets = true;
    for (size_t i = 0; i < count; i++) {
        questions[i] = (struct agent_question){.member = view->message->members[i]->id, .request = &request.base};
    }
    agent_ask_each(questions, count, "ListHostNetworks", 0, taken->arena);
    for (size_t i = 0; i < count; i++) {
        const Covey__Internal__V1__HostNetworks *host = (const Covey__Internal__V1__HostNetworks *)questions[i].answer;
        if (host == NULL) {
            log_info("network.auto", "member=%s error=\"%s\"", view->message->members[i]->name, questions[i].err.text); /* a clash there shows when it is made */
        }
        for (size_t k = 0; host != NULL && k < host->n_subnets; k++) {
            add(taken, host->subnets[k]);
        }
    }
    view_unref(view);
}

static bool is_free(const struct taken *taken, const struct subnet *subnet)
{
    for (size_t i = 0; i < taken->count; i++) {
        if (subnet_overlaps(&taken->items[i], subnet)) {
            return false;
        }
    }
    return true;
}

/* Random bytes after the fixed first ones; the bridge has the first address. */
static bool pick(const struct taken *taken, int family, unsigned prefix, char out[SUBNET_TEXT_MAX])
{
    struct subnet subnet = {.family = family, .prefix = prefix};
    for (int i = 0; i < NETWORK_SUBNET_TRIES_MAX; i++) {
        if (family == AF_INET) {
            random_bytes(subnet.address + 1, 2);
            subnet.address[0] = 10;
            subnet_network(&subnet, &subnet);
            subnet.address[3] = 1;
        } else {
            random_bytes(subnet.address + 2, 6);
            subnet.address[0] = 0xfd;
            subnet.address[1] = 0x42;
            subnet.address[15] = 1;
        }
        if (is_free(taken, &subnet)) {
            subnet_text(&subnet, true, out);
            return true;
        }
    }
    return false;
}

static bool is_auto(const struct settings *config, const char *key, bool creating)
{
    const char *value = settings_get(config, key);
    return str_eq(value, "auto") || (creating && value == NULL);
}

bool network_auto_needed(const struct settings *config, bool creating)
{
    return is_auto(config, "ipv4.address", creating) || is_auto(config, "ipv6.address", creating);
}

int network_auto_pick(const struct network_driver *driver, const char *project, struct network_auto *out, struct arena *arena, struct error *err)
{
    struct taken taken = {.arena = arena, .project = project};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_addresses, &taken, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    ask_members(&taken);
    if (!pick(&taken, AF_INET, driver->auto_prefix, out->ipv4) || !pick(&taken, AF_INET6, 64, out->ipv6)) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "Failed to find a free subnet in %d tries", NETWORK_SUBNET_TRIES_MAX);
    }
    return STATUS_OK;
}

int network_check_subnets_free(const char *project, const char *subnets, struct arena *arena, struct error *err)
{
    struct taken taken = {.arena = arena, .project = project};
    char *rest = NULL;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_addresses, &taken, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    ask_members(&taken);
    for (const char *text = strtok_r(arena_strdup(arena, subnets), ", ", &rest); text != NULL; text = strtok_r(NULL, ", ", &rest)) {
        struct subnet subnet;
        if (subnet_parse(text, &subnet) == 0 && !is_free(&taken, &subnet)) {
            return error_set(err, STATUS_FAILED_PRECONDITION, "Another network or a host uses addresses of %s", text);
        }
    }
    return STATUS_OK;
}

void network_auto_fill(const struct network_auto *found, const struct network_driver *driver, bool creating, struct settings *config, struct arena *arena)
{
    static const char *const families[] = {"ipv4", "ipv6"};
    for (size_t i = 0; driver->manages_addresses && i < 2; i++) {
        char *address = arena_printf(arena, "%s.address", families[i]), *nat = arena_printf(arena, "%s.nat", families[i]);
        if (!is_auto(config, address, creating)) {
            continue;
        }
        settings_set(config, address, i == 0 ? found->ipv4 : found->ipv6, arena);
        if (settings_get(config, nat) == NULL) {
            settings_set(config, nat, "true", arena);
        }
    }
}
