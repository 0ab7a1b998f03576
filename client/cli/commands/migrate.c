/* Instances on their way to another server: the source offers its data as an operation, from which the target takes them. */
#include "client/cli/commands/migrate.h"
#include "client/cli/commands/snapshot.h"
#include "client/cli/core/call.h"
#include "client/cli/core/remote.h"
#include "noun.h"

#include <stdlib.h>
#include <string.h>

/* What the new instance has of the old one, where the request says nothing itself. */
static void inherit(const json_t *instance, json_t *request)
{
    static const char *const whole[] = {"architecture", "profiles", "description", NULL};
    static const char *const merged[] = {"config", "devices", NULL};
    for (const char *const *key = whole; *key != NULL; key++) {
        const json_t *own = json_object_get(request, *key);
        if (own == NULL || (json_is_string(own) && json_string_length(own) == 0)) {
            json_object_set(request, *key, json_object_get(instance, *key));
        }
    }
    for (const char *const *key = merged; *key != NULL; key++) {
        json_object_update_missing(json_object_get(request, *key), json_object_get(instance, *key));
    }
}

int migration_mode(const struct cli *cli, bool *push, struct error *err)
{
    const char *mode = cli_flag(cli, "image-mode");
    *push = str_eq(mode, "push");
    if (mode == NULL || *push || str_eq(mode, "pull")) {
        return STATUS_OK;
    }
    return error_set(err, STATUS_UNIMPLEMENTED, "not built yet: mode \"%s\" (pull and push are)", mode);
}

int migration_peer(struct cli *cli, struct covey_client *client, const json_t *operation, json_t **peer,
                   struct error *err)
{
    char *url = NULL, *certificate = NULL;
    *peer = NULL;
    if (remote_reach(cli, client, &url, &certificate, err) != STATUS_OK) {
        return (int)err->code;
    }
    *peer = json_pack("{s:s, s:o, s:O}", "certificate", certificate, "operation",
                      json_sprintf("%s/1.0/operations/%s", url, json_text(operation, "id")), "secrets",
                      json_object_get(operation, "metadata"));
    free(url);
    free(certificate);
    return STATUS_OK;
}

/* Completes the creation request from the source instance or snapshot. */
static int prepare(struct cli *cli, struct covey_client *from, const char *name, const char *mode, json_t *request,
                   struct error *err)
{
    json_t *instance = NULL;
    const int status = strchr(name, '/') != NULL
                           ? cli_get_snapshot(cli, from, name, &instance, NULL, err)
                           : noun_get_named(cli, &noun_instances, from, name, &instance, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    inherit(instance, request);
    json_decref(instance);
    json_object_set_new(request, "source",
                        json_pack("{s:s, s:s, s:b, s:b}", "type", "migration", "mode", mode, "instance_only",
                                  cli_switch(cli, "instance-only"), "refresh", cli_switch(cli, "refresh")));
    return STATUS_OK;
}

/* `to`: where it is brought; NULL: it is offered. Taken. */
static int send_away(struct cli *cli, struct covey_client *from, const char *name, json_t *to, json_t **operation,
                     struct error *err)
{
    const char *slash = strchr(name, '/'), *project = cli_project(cli, from);
    if (slash != NULL) {
        return client_call(from, "Instances/RenameInstanceSnapshot",
                           json_pack("{s:s%, s:s, s:s, s:b, s:o*}", "instance", name, (size_t)(slash - name),
                                     "old_name", slash + 1, "project", project, "migration", 1, "push", to),
                           operation, err);
    }
    return client_call(from, "Instances/RenameInstance",
                       json_pack("{s:s, s:s, s:s, s:b, s:b, s:b, s:b, s:o*}", "old_name", name, "name", name, "project",
                                 project, "migration", 1, "live", 0, "instance_only", cli_switch(cli, "instance-only"),
                                 "allow_inconsistent", cli_switch(cli, "allow-inconsistent"), "push", to),
                       operation, err);
}

int migration_source(struct cli *cli, struct covey_client *from, const char *name, json_t *request, char **operation,
                     struct error *err)
{
    json_t *offer = NULL, *peer = NULL;
    *operation = NULL;
    if (prepare(cli, from, name, "pull", request, err) != STATUS_OK ||
        send_away(cli, from, name, NULL, &offer, err) != STATUS_OK) {
        return (int)err->code;
    }
    *operation = xstrdup(json_text(offer, "id"));
    const int status = migration_peer(cli, from, offer, &peer, err);
    if (status == STATUS_OK) {
        json_object_update(json_object_get(request, "source"), peer);
    }
    json_decref(peer);
    json_decref(offer);
    return status;
}

int migration_push(struct cli *cli, struct covey_client *from, const char *name, struct covey_client *to,
                   json_t *request, json_t **operation, struct error *err)
{
    json_t *sending = NULL, *peer = NULL;
    if (prepare(cli, from, name, "push", request, err) != STATUS_OK ||
        cli_call(cli, to, "Instances/CreateInstance", json_incref(request), operation, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool sent = migration_peer(cli, to, *operation, &peer, err) == STATUS_OK &&
                      send_away(cli, from, name, peer, &sending, err) == STATUS_OK &&
                      cli_wait(cli, from, sending, NULL, err) == STATUS_OK;
    json_decref(sending);
    if (!sent) {
        (void)client_cancel(to, json_text(*operation, "id"), ERROR_IGNORED); /* it would wait for the data */
        return (int)err->code;
    }
    return STATUS_OK;
}
