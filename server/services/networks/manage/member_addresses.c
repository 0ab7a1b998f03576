/* See member_addresses.h. */
#include "member_addresses.h"

#include "proto/core/cleanup.h"
#include "server/cluster/members.h"
#include "server/core/base/daemon.h"
#include "server/model/address.h"
#include "server/model/address_lookup.h"

#include <netinet/in.h>
#include <stdcountof.h>
#include <string.h>

struct address_list {
    struct arena *arena;
    struct member_address *items;
    size_t count;
};

static void add_address(struct address_list *list, const char *text, bool is_own)
{
    struct member_address one = {.is_own = is_own};
    if (address_parse(text, &one.address) == 0) {
        list->items = arena_grow(list->arena, list->items, list->count, sizeof *list->items);
        list->items[list->count++] = one;
    }
}

/* `text` is HOST:PORT. A wildcard names no interface, and a name that does not resolve reaches none. */
static void add_own(struct address_list *list, const char *text)
{
    char canonical[NI_MAXHOST];
    struct addrinfo *found = NULL;
    if (str_empty(text) ||
        address_with_port(text, ADDRESS_PORT, canonical, sizeof canonical, ERROR_IGNORED) != STATUS_OK ||
        address_wildcard(canonical) || address_lookup(canonical, &found) != 0) {
        return;
    }
    for (const struct addrinfo *one = found; one != NULL; one = one->ai_next) {
        char host[NI_MAXHOST];
        if (getnameinfo(one->ai_addr, one->ai_addrlen, host, sizeof host, NULL, 0, NI_NUMERICHOST) == 0) {
            host[strcspn(host, "%")] = '\0';
            add_address(list, host, true);
        }
    }
    freeaddrinfo(found);
}

/* The names of other members are not looked up, because a start would wait for each of them. */
static void add_other(struct address_list *list, const char *text)
{
    const char *host = text + (text[0] == '[');
    add_address(list, arena_strndup(list->arena, host, strcspn(host, text[0] == '[' ? "]" : ":")), false);
}

size_t member_addresses_list(struct arena *arena, struct member_address **out)
{
    static const char *const keys[] = {"cluster.https_address", "core.https_address"};
    struct address_list list = {.arena = arena};
    for (size_t i = 0; i < countof(keys); i++) {
        AUTO(free_memory) char *value = local_config_get(the_daemon->local, keys[i]);
        add_own(&list, value);
    }
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_members; i++) {
        if (view->message->members[i]->id != daemon_id(the_daemon)) {
            add_other(&list, view->message->members[i]->address);
        }
    }
    view_unref(view);
    *out = list.items;
    return list.count;
}
