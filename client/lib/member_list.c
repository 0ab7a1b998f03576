/* See member_list.h. */
#include "member_list.h"

#include "covey/v1/cluster.pb-c.h"
#include "covey/v1/server.pb-c.h"
#include "proto/core/cleanup.h"
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>

enum {
    FRESH_MS = 10 * 60 * 1000, /* the version does not cover client addresses */
    QUESTION_MS = 2000,
    FILE_BYTES_MAX = 1 << 20,
    NAME_DIGITS = 16,
};

static bool addresses_have(const struct addresses *list, const char *address)
{
    for (size_t i = 0; i < list->count; i++) {
        if (str_eq(list->items[i], address)) {
            return true;
        }
    }
    return false;
}

void addresses_add(struct addresses *list, const char *address)
{
    if (str_empty(address) || addresses_have(list, address)) {
        return;
    }
    list->items = xrealloc(list->items, (list->count + 1) * sizeof *list->items);
    list->items[list->count] = xstrdup(address);
    list->count++;
}

void addresses_add_all(struct addresses *list, const struct addresses *more)
{
    for (size_t i = 0; i < more->count; i++) {
        addresses_add(list, more->items[i]);
    }
}

void addresses_clear(struct addresses *list)
{
    for (size_t i = 0; i < list->count; i++) {
        free(list->items[i]);
    }
    free(list->items);
    *list = (struct addresses){0};
}

/* ---- the file ---- */

/* Two clusters may have the same certificate, so the name also depends on the given address. */
void member_list_open(struct member_list *list, const char *directory, const char *fingerprint, const char *given)
{
    char digest[FINGERPRINT_SIZE];
    sha256_hex(given, strlen(given), digest);
    member_list_clear(list);
    list->path = xasprintf("%s/%s-%.*s", directory, fingerprint, NAME_DIGITS, digest);
    AUTO(buf_free) struct buf text = {0};
    struct stat file;
    if (stat(list->path, &file) < 0 || file_read(list->path, FILE_BYTES_MAX, &text, ERROR_IGNORED) != STATUS_OK ||
        text.len == 0) {
        return;
    }
    char *rest = text.data;
    snprintf(list->version, sizeof list->version, "%s", strsep(&rest, "\n"));
    while (rest != NULL) {
        addresses_add(&list->addresses, strsep(&rest, " \r\n"));
    }
    const int64_t age_ms = (time(NULL) - file.st_mtime) * 1000;
    list->fresh_until_ms = time_mono_ms() + FRESH_MS - MAX(age_ms, -age_ms);
}

/* Other processes may write at the same time, so each uses a name of its own. A read-only directory only loses the
 * list at the end of this process. */
static void store(const struct member_list *list)
{
    char suffix[NAME_DIGITS + 1];
    random_hex(suffix, NAME_DIGITS / 2);
    AUTO(free_memory) char *own = xasprintf("%s.%s", list->path, suffix);
    AUTO(free_memory) char *directory = xstrdup(list->path);
    *strrchr(directory, '/') = '\0';
    AUTO(buf_free) struct buf text = {0};
    buf_printf(&text, "%s\n", list->version);
    for (size_t i = 0; i < list->addresses.count; i++) {
        buf_printf(&text, "%s\n", list->addresses.items[i]);
    }
    if (dir_make(directory, 0700, ERROR_IGNORED) == STATUS_OK &&
        file_write_atomic(own, text.data, text.len, 0600, ERROR_IGNORED) == STATUS_OK && rename(own, list->path) < 0) {
        unlink(own);
    }
}

bool member_list_is_current(const struct member_list *list, const char *version)
{
    return time_mono_ms() < list->fresh_until_ms && (str_empty(version) || str_eq(version, list->version));
}

void member_list_clear(struct member_list *list)
{
    addresses_clear(&list->addresses);
    free(list->path);
    *list = (struct member_list){0};
}

/* ---- discovery ---- */

/* Returns NULL after any failure. */
static const ProtobufCMessage *ask(const struct member_source *source, const char *service, const char *method,
                                   const ProtobufCMessage *request, struct arena *arena)
{
    const struct rpc_options options = {.timeout_ms = MIN(source->until_ms - time_mono_ms(), QUESTION_MS),
                                        .metadata = source->metadata};
    ProtobufCMessage *response = NULL;
    if (options.timeout_ms <= 0 ||
        rpc_unary(source->channel, service, method, request, &response, arena, &options, ERROR_IGNORED) != STATUS_OK) {
        return NULL;
    }
    return response;
}

/* Returns NULL if the member does not answer, or does not trust the client. */
static const Covey__V1__Environment *ask_environment(const struct member_source *source, char *target,
                                                     struct arena *arena)
{
    Covey__V1__GetServerRequest request = COVEY__V1__GET_SERVER_REQUEST__INIT;
    request.target = target;
    const Covey__V1__ServerInfo *server =
        (const Covey__V1__ServerInfo *)ask(source, "covey.v1.Server", "GetServer", &request.base, arena);
    return server != NULL ? server->environment : NULL;
}

static const char *cluster_address(const Covey__V1__Member *member)
{
    return str_prefix(member->url, "https://") ? member->url + strlen("https://") : member->url;
}

/* The members may have other addresses for clients than for each other. Those of a member that does not answer are
 * among the former ones, if they were ever known. */
static void ask_client_addresses(const struct member_source *source, const Covey__V1__ListMembersResponse *listed,
                                 const struct addresses *former, struct addresses *found, struct arena *arena)
{
    AUTO(addresses_clear) struct addresses guesses = {0};
    for (size_t i = 0; i < listed->n_members; i++) {
        const Covey__V1__Environment *environment = ask_environment(source, listed->members[i]->server_name, arena);
        if (environment == NULL) {
            addresses_add_all(&guesses, former);
        }
        if (environment == NULL || environment->n_addresses == 0) {
            addresses_add(&guesses, cluster_address(listed->members[i]));
            continue;
        }
        for (size_t k = 0; k < environment->n_addresses; k++) {
            addresses_add(found, environment->addresses[k]);
        }
    }
    addresses_add_all(found, &guesses);
}

static bool discover(const struct member_source *source, const struct addresses *former, struct addresses *found)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    const Covey__V1__Environment *environment = ask_environment(source, "", &arena);
    if (environment == NULL || !environment->server_clustered) {
        return environment != NULL;
    }
    Covey__V1__ListMembersRequest request = COVEY__V1__LIST_MEMBERS_REQUEST__INIT;
    request.recursion = 1;
    const Covey__V1__ListMembersResponse *listed =
        (const Covey__V1__ListMembersResponse *)ask(source, "covey.v1.Cluster", "ListMembers", &request.base, &arena);
    if (listed == NULL) {
        return false;
    }
    for (size_t i = 0; i < listed->n_members; i++) {
        addresses_add(found, cluster_address(listed->members[i]));
    }
    if (!addresses_have(found, source->given)) {
        addresses_clear(found);
        ask_client_addresses(source, listed, former, found, &arena);
    }
    return true;
}

void member_list_refresh(struct member_list *list, const struct member_source *source)
{
    struct addresses found = {0};
    if (!discover(source, &list->addresses, &found)) {
        return;
    }
    addresses_clear(&list->addresses);
    list->addresses = found;
    snprintf(list->version, sizeof list->version, "%s", source->version);
    list->fresh_until_ms = time_mono_ms() + FRESH_MS;
    if (list->path != NULL) {
        store(list);
    }
}
