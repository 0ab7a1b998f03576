/* auth …: groups, their permissions, provider groups and identities. */
#include "client/cli/commands/access/auth.h"

#include "client/cli/core/call.h"
#include "client/cli/core/conflicts.h"
#include "client/cli/core/output.h"
#include "client/cli/core/remote.h"
#include "proto/core/hint.h"
#include "proto/core/url.h"
#include "server/model/keys/project_name.h"

#include <stdlib.h>
#include <string.h>

#define PROJECTS_URL "/1.0/projects/"

static const char *const group_fields[] = {"description", "permissions", NULL};
static const char *const provider_group_fields[] = {"groups", NULL};
const struct noun noun_auth_groups = {.service = "AuthGroups",
                                      .type = "AuthGroup",
                                      .key = "name",
                                      .label = "Group",
                                      .asked = "group name",
                                      .writable = group_fields};
const struct noun noun_provider_groups = {.service = "ProviderGroups",
                                          .type = "ProviderGroup",
                                          .key = "name",
                                          .label = "Identity provider group",
                                          .asked = "identity provider group name",
                                          .writable = provider_group_fields};

/* ---- lists ---- */

typedef void (*row_writer)(struct table *table, const json_t *item);

struct listing {
    const char *method, *field;
    const char *const *headers;
    size_t columns;
    row_writer add_row;
};

static int print_list(struct cli *cli, const struct listing *listing, json_t *reply, struct error *err)
{
    struct table table;
    table_init(&table, listing->headers, listing->columns);
    const json_t *items = json_object_get(reply, listing->field);
    for (size_t i = 0; i < json_array_size(items); i++) {
        listing->add_row(&table, json_array_get(items, i));
    }
    const int status = cli_list_end(cli, &table, items, err);
    json_decref(reply);
    return status;
}

static int run_listing(struct cli *cli, const struct listing *listing, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *reply = NULL;
    if (cli_list(cli, listing->method, &client, &reply, err) != STATUS_OK) {
        return (int)err->code;
    }
    return print_list(cli, listing, reply, err);
}

/* One element per line. The caller frees the result. */
static char *lines_of(const json_t *texts)
{
    struct buf out = {0};
    for (size_t i = 0; i < json_array_size(texts); i++) {
        buf_printf(&out, "%s%s", i > 0 ? "\n" : "", json_string_value(json_array_get(texts, i)));
    }
    return buf_take(&out);
}

/* As `permission add` takes it: "server", or "project NAME". */
static void write_entity(const json_t *permission, struct buf *out)
{
    const char *url = json_text(permission, "url");
    buf_puts(out, json_text(permission, "entity_type"));
    if (str_prefix(url, PROJECTS_URL)) {
        struct arena arena;
        arena_init(&arena);
        buf_printf(out, " %s", url_decode(&arena, url, strlen(url)) + strlen(PROJECTS_URL));
        arena_clear(&arena);
    }
}

static void add_group_row(struct table *table, const json_t *group)
{
    const json_t *permissions = json_object_get(group, "permissions");
    struct buf text = {0};
    for (size_t i = 0; i < json_array_size(permissions); i++) {
        buf_puts(&text, i > 0 ? "\n" : "");
        write_entity(json_array_get(permissions, i), &text);
        buf_printf(&text, " %s", json_text(json_array_get(permissions, i), "entitlement"));
    }
    table_add(table, json_text(group, "name"), json_text(group, "description"), text.len > 0 ? text.data : "");
    buf_free(&text);
}

int run_auth_group_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"NAME", "DESCRIPTION", "PERMISSIONS"};
    static const struct listing listing = {"AuthGroups/ListAuthGroups", "groups", headers, 3, add_group_row};
    return run_listing(cli, &listing, err);
}

static void add_permission_row(struct table *table, const json_t *permission)
{
    struct buf entity = {0};
    write_entity(permission, &entity);
    char *groups = lines_of(json_object_get(permission, "groups"));
    table_add(table, entity.data, json_text(permission, "entitlement"), groups);
    free(groups);
    buf_free(&entity);
}

int run_auth_permission_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"ENTITY", "ROLE", "GROUPS"};
    static const struct listing listing = {"AuthGroups/ListPermissions", "permissions", headers, 3, add_permission_row};
    return run_listing(cli, &listing, err);
}

static void add_provider_group_row(struct table *table, const json_t *group)
{
    char *groups = lines_of(json_object_get(group, "groups"));
    table_add(table, json_text(group, "name"), groups);
    free(groups);
}

int run_provider_group_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"NAME", "GROUPS"};
    static const struct listing listing = {"ProviderGroups/ListProviderGroups", "provider_groups", headers, 2,
                                           add_provider_group_row};
    return run_listing(cli, &listing, err);
}

static void add_identity_row(struct table *table, const json_t *identity)
{
    char *groups = lines_of(json_object_get(identity, "groups"));
    table_add(table, json_text(identity, "name"), json_text(identity, "authentication_method"),
              json_text(identity, "type"), json_text(identity, "id"), groups,
              json_is_true(json_object_get(identity, "blocked")) ? "YES" : "NO");
    free(groups);
}

int run_identity_list(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"NAME", "METHOD", "TYPE", "ID", "GROUPS", "BLOCKED"};
    static const struct listing listing = {"Identities/ListIdentities", "identities", headers, 6, add_identity_row};
    return run_listing(cli, &listing, err);
}

static void add_access_row(struct table *table, const json_t *entry)
{
    table_add(table, json_text(entry, "identifier"), json_text(entry, "provider"), json_text(entry, "role"));
}

int run_auth_access(struct cli *cli, struct error *err)
{
    static const char *const headers[] = {"IDENTIFIER", "KIND", "ROLE"};
    static const struct listing listing = {"AuthGroups/GetProjectAccess", "entries", headers, 3, add_access_row};
    struct covey_client *client = NULL;
    char *name = NULL;
    json_t *reply = NULL;
    if (cli_check_format(cli, err) != STATUS_OK ||
        noun_resolve(cli, &noun_projects, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = cli_call(cli, client, listing.method, json_pack("{s:s}", "name", name), &reply, err);
    free(name);
    if (status != STATUS_OK) {
        return status;
    }
    return print_list(cli, &listing, reply, err);
}

/* ---- groups and provider groups ---- */

/* Parses the arguments after the group: "project NAME ROLE" or "server ROLE". Returns NULL on error. */
static json_t *parse_permission(const struct cli *cli, struct error *err)
{
    const char *type = cli->argv[1];
    const bool of_project = str_eq(type, "project");
    if (!of_project && !str_eq(type, "server")) {
        error_choice(err, "project server", "Entity type \"%.64s\" is not supported", type);
        return NULL;
    }
    if (cli->argc != (of_project ? 4 : 3)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "A permission is \"project <project> <role>\" or \"server <role>\"");
        return NULL;
    }
    struct arena arena;
    arena_init(&arena);
    json_t *url = json_string(of_project ? url_format(&arena, PROJECTS_URL "%s", cli->argv[2]) : "/1.0");
    arena_clear(&arena);
    json_t *permission =
        json_pack("{s:s, s:o, s:s}", "entity_type", type, "url", url, "entitlement", cli->argv[cli->argc - 1]);
    if (permission == NULL) {
        error_set(err, STATUS_INVALID_ARGUMENT, "The permission is not valid UTF-8");
    }
    return permission;
}

int run_auth_permission_add(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    json_t *permission = parse_permission(cli, err);
    if (permission == NULL || noun_resolve(cli, &noun_auth_groups, &client, &name, err) != STATUS_OK) {
        json_decref(permission);
        return (int)err->code;
    }
    const int status = cli_call(cli, client, "AuthGroups/ExtendAuthGroup",
                                json_pack("{s:s, s:[o]}", "name", name, "permissions", permission), NULL, err);
    free(name);
    return status;
}

static bool remove_element(json_t *list, const json_t *element)
{
    for (size_t i = 0; i < json_array_size(list); i++) {
        if (json_equal(json_array_get(list, i), element)) {
            return json_array_remove(list, i) == 0;
        }
    }
    return false;
}

static int remove_permission(struct cli *cli, json_t *group, void *ud, struct error *err)
{
    json_t *permission = parse_permission(cli, err);
    if (permission == NULL) {
        return (int)err->code;
    }
    const bool removed = remove_element(json_object_get(group, "permissions"), permission);
    json_decref(permission);
    return removed
               ? STATUS_OK
               : error_set(err, STATUS_NOT_FOUND, "Group %s does not have this permission", json_text(group, "name"));
}

int run_auth_permission_remove(struct cli *cli, struct error *err)
{
    return noun_change_first(cli, remove_permission, err);
}

/* Removes the group that the second argument names from an identity or a provider group. */
static int leave_group(struct cli *cli, json_t *member, void *ud, struct error *err)
{
    json_t *group = json_string(cli->argv[1]);
    const bool removed = remove_element(json_object_get(member, "groups"), group);
    json_decref(group);
    return removed ? STATUS_OK : error_set(err, STATUS_NOT_FOUND, "%s is not in group %s", cli->argv[0], cli->argv[1]);
}

int run_provider_group_add(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    char *name = NULL;
    if (noun_resolve(cli, &noun_provider_groups, &client, &name, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = cli_call(cli, client, "ProviderGroups/ExtendProviderGroup",
                                json_pack("{s:s, s:[s]}", "name", name, "groups", cli->argv[1]), NULL, err);
    free(name);
    return status;
}

int run_provider_group_remove(struct cli *cli, struct error *err)
{
    return noun_change_first(cli, leave_group, err);
}

/* ---- identities ---- */

/* Turns the first argument, "[<remote>:]<method>/<identity>", into a request. Returns NULL on error. */
static json_t *identity_request(struct cli *cli, struct covey_client **client, struct error *err)
{
    char *name = NULL;
    if (cli_resolve(cli, cli->argv[0], client, &name, err) != STATUS_OK) {
        return NULL;
    }
    const char *slash = strchr(name, '/');
    json_t *request = slash != NULL && slash[1] != '\0' ? json_pack("{s:s%, s:s}", "authentication_method", name,
                                                                    (size_t)(slash - name), "id", slash + 1)
                                                        : NULL;
    if (request == NULL) {
        error_set(err, STATUS_INVALID_ARGUMENT, "An identity is written as oidc/NAME or tls/NAME, with its name or ID");
    }
    free(name);
    return request;
}

/* Calls a method for the identity in the first argument. Consumes `fields`, which may be NULL. */
static int call_for_identity(struct cli *cli, const char *method, json_t *fields, json_t **reply, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *request = identity_request(cli, &client, err);
    json_object_update(request, fields);
    json_decref(fields);
    return request != NULL ? cli_call(cli, client, method, request, reply, err) : (int)err->code;
}

static int print_and_release(json_t *record)
{
    const int status = cli_print_yaml(record);
    json_decref(record);
    return status;
}

int run_identity_show(struct cli *cli, struct error *err)
{
    json_t *identity = NULL;
    if (call_for_identity(cli, "Identities/GetAuthIdentity", NULL, &identity, err) != STATUS_OK) {
        return (int)err->code;
    }
    return print_and_release(identity);
}

int run_identity_info(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *identity = NULL;
    if (cli_list_begin(cli, &client, err) != STATUS_OK ||
        cli_call(cli, client, "Identities/GetCurrentIdentity", json_object(), &identity, err) != STATUS_OK) {
        return (int)err->code;
    }
    return print_and_release(identity);
}

int run_identity_group_add(struct cli *cli, struct error *err)
{
    return call_for_identity(cli, "Identities/ExtendIdentity", json_pack("{s:[s]}", "groups", cli->argv[1]), NULL, err);
}

static int remove_identity_group(struct cli *cli, struct error *err)
{
    struct covey_client *client = NULL;
    json_t *identity = NULL;
    char *etag = NULL;
    json_t *request = identity_request(cli, &client, err);
    if (request == NULL ||
        cli_call_etag(cli, client, "Identities/GetAuthIdentity", request, &identity, &etag, err) != STATUS_OK) {
        return (int)err->code;
    }
    json_object_set_new(identity, "if_match", json_string(etag));
    free(etag);
    if (leave_group(cli, identity, NULL, err) != STATUS_OK) {
        json_decref(identity);
        return (int)err->code;
    }
    return cli_call(cli, client, "Identities/UpdateIdentity", identity, NULL, err);
}

int run_identity_group_remove(struct cli *cli, struct error *err)
{
    struct conflicts conflicts = {0};
    int status = STATUS_OK;
    do {
        status = remove_identity_group(cli, err);
    } while (conflicts_retry(&conflicts, status, err));
    return status;
}

static int change_identity(struct cli *cli, const char *method, json_t *fields, const char *result, struct error *err)
{
    const int status = call_for_identity(cli, method, fields, NULL, err);
    if (status == STATUS_OK) {
        cli_say(cli, "Identity %s %s\n", cli->argv[0], result);
    }
    return status;
}

int run_identity_block(struct cli *cli, struct error *err)
{
    return change_identity(cli, "Identities/UpdateIdentityState", json_pack("{s:s}", "action", "block"), "blocked",
                           err);
}

int run_identity_unblock(struct cli *cli, struct error *err)
{
    return change_identity(cli, "Identities/UpdateIdentityState", json_pack("{s:s}", "action", "unblock"), "unblocked",
                           err);
}

int run_identity_delete(struct cli *cli, struct error *err)
{
    return change_identity(cli, "Identities/DeleteIdentity", NULL, "deleted", err);
}
