/* See mistakes.h. */
#include "mistakes.h"

#include "client/cli/commands/property.h"
#include "client/cli/core/call.h"
#include "client/cli/core/command.h"
#include "client/cli/core/terminal.h"
#include "proto/core/cleanup.h"
#include "proto/core/hint.h"
#include "server/model/keys/key_catalog.h"
#include "server/model/keys/key_owners.h"

#include <stdcountof.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

/* ---- destinations ---- */

static const struct destination {
    const char *kind, *method, *flag, *option;
} destinations[] = {
    {"member", "Cluster/GetMember", "target", "--target"},
    {"storage pool", "StoragePools/GetStoragePool", "storage", "--storage"},
    {"project", "Projects/GetProject", "target-project", "--target-project"},
};

/* Returns the kind of object that has the name, or NULL. The caller frees *arguments, which lead there. */
static const char *find_destination(struct cli *cli, struct covey_client *client, const char *name, char **arguments)
{
    for (const struct destination *one = destinations; one < destinations + sizeof destinations / sizeof *one; one++) {
        if (cli_flag(cli, one->flag) != NULL) {
            return NULL; /* the user knows how to name a destination */
        }
    }
    for (const struct destination *one = destinations; one < destinations + sizeof destinations / sizeof *one; one++) {
        if (client_call(client, one->method, json_pack("{s:s}", "name", name), NULL, ERROR_IGNORED) == STATUS_OK) {
            *arguments = xasprintf("%s %s", one->option, name);
            return one->kind;
        }
    }
    if (json_object_get(json_object_get(cli->remotes, "remotes"), name) != NULL) {
        *arguments = xasprintf("%s:", name);
        return "remote";
    }
    return NULL;
}

static bool may_be_mistaken(const struct cli *cli, const char *name)
{
    return !cli_is_stock(cli) && cli->argc > 1 && !str_empty(cli->argv[1]) && strchr(cli->argv[1], ':') == NULL &&
           strchr(name, '/') == NULL;
}

/* A copy is often named after its project or pool, and leaves its original as it is. */
int mistake_check_new_name(struct cli *cli, struct covey_client *client, const char *name, const char *new_name,
                           struct error *err)
{
    AUTO(free_memory) char *arguments = NULL;
    const char *kind = may_be_mistaken(cli, name) ? find_destination(cli, client, new_name, &arguments) : NULL;
    const char *program = cli->program;
    if (kind != NULL && str_eq(cli->command->path, "move")) {
        error_set(err, STATUS_INVALID_ARGUMENT, "\"%s\" is a %s, but would be the instance's new name here", new_name,
                  kind);
        return error_hint(err, "use \"%s move %s %s\" to move it there, or \"%s rename %s %s\" to rename it", program,
                          cli->argv[0], arguments, program, cli->argv[0], new_name);
    }
    if (str_eq(kind, "member") || str_eq(kind, "remote")) {
        error_set(err, STATUS_INVALID_ARGUMENT, "\"%s\" is a %s, but would be the name of the copy here", new_name,
                  kind);
        return error_hint(err,
                          "use \"%s copy %s %s%s\" for a copy there; for a copy of that name, put its remote before "
                          "it, as in \"local:%s\"",
                          program, cli->argv[0], str_eq(kind, "remote") ? "" : "NAME ", arguments, new_name);
    }
    return STATUS_OK;
}

/* ---- keys ---- */

static const struct key_table *table_of(const char *entity)
{
    for (size_t i = 0; i < key_section_count; i++) {
        if (str_eq(key_sections[i].entity, entity)) {
            return key_sections[i].table;
        }
    }
    return NULL;
}

/* A newer server may have keys that this client does not know, so an unknown key alone is no mistake. */
void mistake_warn_of_unset_key(const struct cli *cli, const json_t *instance, const char *key)
{
    const struct key_table *table = table_of(instance != NULL ? "instance" : "server");
    if (cli_is_stock(cli)) {
        return;
    }
    if (json_object_get(instance, key) != NULL) {
        property_warn_if_meant(instance, key);
        return;
    }
    if (json_object_get(json_object_get(instance, "expanded_config"), key) != NULL) {
        return; /* scripts read the instance's own value on purpose */
    }
    AUTO(free_memory) char *advice = key_find(table, NULL, key) == NULL ? key_owners_advice(table, key, "get") : NULL;
    if (advice != NULL) {
        line_fprintf(stderr, "Warning: %s no key \"%s\"; %s\n", instance != NULL ? "Instances have" : "The server has",
                     key, advice);
    } else if (instance == NULL && strchr(key, '.') == NULL) {
        line_fprintf(stderr, "Warning: The server has no key \"%s\"; for an instance, use \"%s config show %s\"\n", key,
                     cli->program, key);
    }
}

/* ---- words that were meant as a verb or a filter ---- */

int mistake_check_snapshot_name(const struct cli *cli, const char *instance, const char *snapshot, struct error *err)
{
    if (cli_is_stock(cli) || !command_list_has("list,ls,create,delete,rm,remove,restore,rollback,show", snapshot)) {
        return STATUS_OK;
    }
    error_set(err, STATUS_FAILED_PRECONDITION, "\"%s\" would be the name of a new snapshot", snapshot);
    return error_hint(err,
                      "the verb comes first, as in \"%s snapshot list %s\"; for that name, use \"%s snapshot %s/%s\"",
                      cli->program, instance, cli->program, instance, snapshot);
}

void mistake_warn_of_filters(const struct cli *cli, const json_t *instances)
{
    static const char *const fields[] = {"status", "location", "type"};
    for (int i = 0; i < cli->argc && !cli_is_stock(cli); i++) {
        const char *word = cli->argv[i], *field = NULL;
        for (size_t at = 0; at < json_array_size(instances) && field == NULL && *word != '\0'; at++) {
            for (size_t k = 0; k < countof(fields); k++) {
                field = strcasecmp(json_text(json_array_get(instances, at), fields[k]), word) == 0 ? fields[k] : field;
            }
        }
        if (field != NULL) {
            line_fprintf(stderr, "Warning: \"%s\" was compared with the names; did you mean %s=%s?\n", word, field,
                         word);
        }
    }
}

/* ---- trusted clients ---- */

void mistake_hint_client_name(const struct cli *cli, const char *file, struct error *err)
{
    if (!cli_is_stock(cli) && strpbrk(file, "./") == NULL && access(file, F_OK) != 0) {
        error_hint(err, "to create a token for a client, use --name %s", file);
    }
}

void mistake_hint_fingerprints(struct cli *cli, struct covey_client *client, const char *name, struct error *err)
{
    json_t *reply = NULL;
    if (cli_is_stock(cli) || cli_call(cli, client, "Certificates/ListCertificates", json_pack("{s:i}", "recursion", 1),
                                      &reply, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    struct buf found = {0};
    const json_t *list = json_object_get(reply, "certificates");
    for (size_t i = 0; i < json_array_size(list); i++) {
        const json_t *one = json_array_get(list, i);
        if (str_eq(json_text(one, "name"), name) && !str_eq(json_text(one, "type"), "server")) {
            buf_printf(&found, "%s%.12s", found.len > 0 ? " or " : "", json_text(one, "fingerprint"));
        }
    }
    if (found.len > 0) {
        error_hint(err, "give its fingerprint, %s", found.data);
    }
    buf_free(&found);
    json_decref(reply);
}
